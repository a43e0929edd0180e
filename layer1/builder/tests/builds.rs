//! Complete builds with test buildpacks, against a fake blob store and controller.
#![expect(clippy::unwrap_used, reason = "a failed step fails the test")]

mod builds {
    mod buildpacks;
    mod dates;
    mod dependency_keys;
    mod dependency_layers;
    mod dockerfiles;
    mod failures;
    mod fakes;
    mod fetches;
    mod fixture;
    mod isolation;
    mod packs;
    mod slugs;
    mod sources;
    mod static_sites;
    mod submodules;
}
