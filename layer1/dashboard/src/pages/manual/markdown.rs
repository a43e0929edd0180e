//! Renders a page of the manual. Markup in its source stays text.

use std::fmt;

use askama::filters::HtmlSafe;
use pulldown_cmark::{Alignment, Event, HeadingLevel, Options, Parser, Tag, TagEnd};

/// It displays as the HTML of the text below the title.
#[derive(Debug)]
pub struct Document {
    pub title: String,
    pub html: String,
}

impl fmt::Display for Document {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.html)
    }
}

impl HtmlSafe for Document {}

impl Document {
    /// `name` is the page's path in the manual, against which its links are resolved.
    pub fn new(name: &str, source: &str) -> Self {
        let (title, body) = source.split_once('\n').unwrap_or((source, ""));
        let mut events: Vec<_> = Parser::new_ext(body, Options::ENABLE_TABLES).collect();
        let mut is_linked = true;
        for index in 0..events.len() {
            let (event, rest) = events[index..].split_at_mut(1);
            let event = &mut event[0];
            #[expect(clippy::wildcard_enum_match_arm, reason = "all other events stay as they are")]
            match event {
                Event::Html(text) | Event::InlineHtml(text) => *event = Event::Text(text.clone()),
                Event::Start(Tag::Heading { level, id, .. }) => {
                    *level = (*level).max(HeadingLevel::H2);
                    *id = Some(anchor(rest).into());
                }
                Event::End(TagEnd::Heading(level)) => *level = (*level).max(HeadingLevel::H2),
                // An alignment would be an inline style.
                Event::Start(Tag::Table(columns)) => columns.fill(Alignment::None),
                Event::Start(Tag::Image { dest_url, .. }) => {
                    *dest_url = resolve(name, dest_url).unwrap_or_default().into();
                }
                Event::Start(Tag::Link { dest_url, .. }) => match resolve(name, dest_url) {
                    Some(url) => *dest_url = url.into(),
                    None => (is_linked, *event) = (false, Event::Text("".into())),
                },
                Event::End(TagEnd::Link) if !is_linked => {
                    (is_linked, *event) = (true, Event::Text("".into()));
                }
                _ => {}
            }
        }
        let mut html = String::new();
        pulldown_cmark::html::push_html(&mut html, events.into_iter());
        // A table scrolls on a narrow screen, which must work by keyboard.
        let html = html.replace("<table>", r#"<table tabindex="0">"#);
        Self { title: title.trim_start_matches("# ").replace('`', ""), html }
    }
}

/// The ID that GitHub and mdBook give to the heading whose content begins these events.
fn anchor(events: &[Event<'_>]) -> String {
    let content = events.iter().take_while(|it| !matches!(it, Event::End(TagEnd::Heading(_))));
    let texts = content.filter_map(|event| {
        let (Event::Text(text) | Event::Code(text)) = event else { return None };
        Some(text.to_lowercase().replace(' ', "-"))
    });
    texts.collect::<String>().replace(|c: char| !c.is_alphanumeric() && c != '-' && c != '_', "")
}

/// The dashboard's URL for a link. `None` for files outside the manual, such as source code.
fn resolve(page: &str, link: &str) -> Option<String> {
    if ["#", "https://", "http://"].iter().any(|start| link.starts_with(start)) {
        return Some(link.to_owned());
    }
    let (path, fragment) = link.split_at(link.find('#').unwrap_or(link.len()));
    let mut parts: Vec<_> = page.split('/').collect();
    parts.pop();
    for part in path.split('/') {
        match part {
            ".." => drop(parts.pop()?),
            _ => parts.push(part),
        }
    }
    let file = parts.join("/");
    let name = file.strip_suffix(".md").unwrap_or(&file);
    (super::file_of(name)? == file).then(|| format!("/manual/{name}{fragment}"))
}
