//! Tests of `pages::access::listing`.

use dashboard::internals::access_listing::Listing;

#[test]
fn pages_outside_the_list_show_its_ends() {
    let names: Vec<_> = (0..120).map(|index| format!("User{index}")).collect();
    for (search, page, first, count) in [
        ("", 0, "User0", 50),
        ("", 2, "User50", 50),
        ("", usize::MAX, "User100", 20),
        (" uSer11", 3, "User11", 11),
    ] {
        let listing = Listing { search: search.to_owned(), page };
        let (selected, _) = listing.select(names.clone(), String::as_str);
        assert_eq!((selected[0].as_str(), selected.len()), (first, count));
    }
}
