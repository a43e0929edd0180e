//! Matches the claims of a CI job's token against the patterns of a trust rule.

/// A pattern is a literal value, or a prefix followed by `*`.
pub fn claim_matches(pattern: &str, value: &str) -> bool {
    pattern.strip_suffix('*').map_or(pattern == value, |prefix| value.starts_with(prefix))
}

/// Whether the pattern restricts a claim, and has no `*` that would be taken literally.
pub fn is_claim_pattern(pattern: &str) -> bool {
    let literal = pattern.strip_suffix('*').unwrap_or(pattern);
    !literal.is_empty() && !literal.contains('*')
}

/// Public CI services sign tokens for all their customers, with subjects such as `repo:OWNER/NAME:…`. A wildcard must
/// therefore follow the complete name of the repository.
pub fn is_subject_pattern(pattern: &str) -> bool {
    is_claim_pattern(pattern) && (!pattern.ends_with('*') || pattern.matches(':').count() >= 2)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wildcard_stays_within_one_repository() {
        for pattern in ["", "*", "repo:*", "repo:acme/*", "repo:acme/shop*", "repo:*:ref:main"] {
            assert!(!is_subject_pattern(pattern), "{pattern}");
        }
        for pattern in ["job-7", "repo:acme/shop:*", "project_path:a/b:ref_type:tag:ref:v*"] {
            assert!(is_subject_pattern(pattern), "{pattern}");
        }
        assert!(claim_matches("repo:acme/shop:*", "repo:acme/shop:ref:refs/heads/main"));
        assert!(!claim_matches("repo:acme/shop:*", "repo:acme/shop2:ref:refs/heads/main"));
        assert!(!claim_matches("main", "main2"));
    }

    /// Otherwise, whoever registers the name of a deleted repository would match its rules.
    #[test]
    fn githubs_ids_are_part_of_the_repository() {
        let subject = "repo:acme@1/shop@23:ref:refs/heads/main";
        assert!(is_subject_pattern("repo:acme@1/shop@23:*"));
        assert!(claim_matches("repo:acme@1/shop@23:*", subject));
        for pattern in ["repo:acme/shop:*", "repo:acme@1/shop@2:*", "repo:acme@9/shop@23:*"] {
            assert!(!claim_matches(pattern, subject), "{pattern}");
        }
        for pattern in ["repo:acme@*", "repo:acme@1/shop@2*", "repo:acme@*/shop@*:ref:main"] {
            assert!(!is_subject_pattern(pattern), "{pattern}");
        }
    }
}
