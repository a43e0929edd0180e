//! Unit tests of `apps::jobs::log`.

use bytes::Bytes;
use controller::internals::job_log::{events, query};
use futures_util::{StreamExt as _, stream};

fn pairs(pairs: &[(&str, &str)]) -> Vec<(String, String)> {
    pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
}

#[test]
fn query_is_translated_for_the_aggregator() {
    let all = "stream_types=stdout%2Cstderr";
    for (given, want) in [
        (&[][..], all.to_owned()),
        (&[("lines", "0")], all.to_owned()),
        (&[("lines", "-1")], all.to_owned()),
        (&[("lines", "7"), ("follow", "true")], format!("{all}&follow=true&lines=7")),
        (&[("process_type", "web"), ("process_type", "")], format!("{all}&process_type=")),
        (&[("job_id", "h-a b"), ("other", "x")], format!("{all}&job_id=h-a%20b")),
        (&[("source", "app,flynn")], format!("{all}&source=app%2Cflynn")),
        (&[("stream_types", "init")], "stream_types=init".to_owned()),
    ] {
        assert_eq!(query(&pairs(given)).ok(), Some(want), "{given:?}");
    }
    assert!(query(&pairs(&[("lines", "x")])).is_err());
}

#[tokio::test]
async fn lines_become_events_and_end_with_one() {
    let pieces = ["{\"msg\":\"a\"}\n{\"ms", "g\":\"b\"}\n"];
    let pieces = stream::iter(pieces.map(|piece| Ok(Bytes::from_static(piece.as_bytes()))));
    let text: Vec<_> = events(pieces).map(|event| event.encode()).collect().await;
    assert_eq!(
        text.concat(),
        b"data: {\"event\":\"message\",\"data\":{\"msg\":\"a\"}}\n\n\
         data: {\"event\":\"message\",\"data\":{\"msg\":\"b\"}}\n\n\
         data: {\"event\":\"eof\"}\n\n"
    );
}
