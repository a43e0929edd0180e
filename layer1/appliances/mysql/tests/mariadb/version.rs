//! The image has the major version that servers are pinned to.

#[test]
fn the_image_has_mariadb_11_8() {
    // Another major version needs an image and a template of its own.
    assert_eq!(appliance_mysql::server_version().unwrap().major(), "11.8");
}
