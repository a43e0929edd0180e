//! Unit tests of `apps::protection::routes`.

use controller::internals::protected_routes::check_target;
use controller_api::Route;

#[test]
fn tcp_routes_to_the_blob_store_are_refused() {
    assert!(check_target(&Route::tcp(0, "blobstore")).is_err());
    assert!(check_target(&Route::tcp(0, "shop-web")).is_ok());
    assert!(check_target(&Route::http("blobs.example", "blobstore")).is_ok());
}
