//! The events of one service. After a reconnection the watch adds the events that were missed.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use kit_backoff::Backoff;
use kit_http::EventStream;
use tokio::time::Instant;

use crate::failback::Failback;
use crate::{Client, Event, EventKind, Instance, InstanceId, ServiceMeta};

/// The shortest and the longest delay before a reconnection.
const RETRY_DELAY: Duration = Duration::from_millis(200);
const RETRY_DELAY_MAX: Duration = Duration::from_secs(5);

/// A watch of one service. After each connection it gives the differences to the state it gave
/// before, followed by an [`EventKind::Current`] event.
#[derive(Debug)]
pub struct Watch {
    client: Client,
    service: String,
    stream: Option<EventStream>,
    /// Present while the stream is not from the first server.
    failback: Option<Failback>,
    backoff: Backoff,
    /// When the next connection is due. It outlives a dropped future, or a busy caller would never reconnect.
    retry_at: Option<Instant>,
    view: ServiceView,
    pending: VecDeque<Event>,
}

impl Watch {
    pub(crate) fn new(client: Client, service: &str) -> Self {
        let backoff = Backoff::new(RETRY_DELAY, RETRY_DELAY_MAX, rand::random());
        let (service, view, pending) =
            (service.to_owned(), ServiceView::default(), VecDeque::new());
        Self {
            client,
            service,
            stream: None,
            failback: None,
            backoff,
            retry_at: None,
            view,
            pending,
        }
    }

    /// Name of the watched service.
    pub fn service(&self) -> &str {
        &self.service
    }

    /// The next event. Waits without a time limit. Cancel safe: dropping the future loses no event.
    pub async fn next(&mut self) -> Event {
        loop {
            if let Some(event) = self.pending.pop_front() {
                return event;
            }
            let Some(stream) = &mut self.stream else {
                self.connect().await;
                continue;
            };
            let received = tokio::select! {
                received = stream.next_json::<Event>() => received,
                Some(stream) = async { Some(self.failback.as_mut()?.stream().await) } => {
                    (self.stream, self.failback) = (Some(stream), None);
                    self.view.reconnected();
                    continue;
                }
            };
            match received {
                Some(Ok(event)) => {
                    self.failback.iter_mut().for_each(Failback::restart);
                    self.backoff.reset();
                    self.view.apply(event, &mut self.pending);
                }
                Some(Err(error)) => {
                    tracing::debug!(service = %self.service, %error, "the event stream failed, reconnecting");
                    self.stream = None;
                }
                None => self.stream = None,
            }
        }
    }

    /// The instances by id, as of the last event given.
    pub fn instances(&self) -> &BTreeMap<InstanceId, Instance> {
        &self.view.instances
    }

    async fn connect(&mut self) {
        if self.backoff.attempts() > 0 {
            let due =
                self.retry_at.get_or_insert_with(|| Instant::now() + self.backoff.next_delay());
            tokio::time::sleep_until(*due).await;
        } else {
            // Counts this attempt, so that the next one waits if this connection gives no event.
            self.backoff.next_delay();
        }
        let opened = self.client.open(&self.service).await;
        self.retry_at = None;
        match opened {
            Ok((stream, detour)) => {
                (self.stream, self.failback) = (Some(stream), detour.map(Failback::new));
                self.view.reconnected();
            }
            Err(error) => {
                tracing::debug!(service = %self.service, %error, "cannot open the event stream");
            }
        }
    }
}

/// The state of the service as of the last event given.
#[derive(Debug, Default)]
struct ServiceView {
    instances: BTreeMap<InstanceId, Instance>,
    leader: Option<Instance>,
    meta: Option<ServiceMeta>,
    /// The instances that a new connection has listed so far. None once its list is complete.
    listed: Option<BTreeSet<InstanceId>>,
}

impl ServiceView {
    fn reconnected(&mut self) {
        self.listed = Some(BTreeSet::new());
    }

    /// Applies an event of the server, and adds to `output` what is new to the watcher.
    fn apply(&mut self, event: Event, output: &mut VecDeque<Event>) {
        let Event { service, kind, instance, service_meta } = event;
        match (kind, instance, service_meta) {
            (EventKind::Up | EventKind::Update, Some(instance), _) => {
                output.extend(self.up(&service, instance));
            }
            (EventKind::Down, Some(instance), _) => {
                if self.instances.remove(&instance.id).is_some() {
                    output.push_back(Event::about(&service, kind, instance));
                }
            }
            (EventKind::Leader, leader, _) => {
                if self.listed.is_none() || self.leader != leader {
                    self.leader.clone_from(&leader);
                    output.push_back(Event::leader(&service, leader));
                }
            }
            (EventKind::ServiceMeta, _, Some(meta)) => {
                if self.meta.as_ref() != Some(&meta) {
                    self.meta = Some(meta.clone());
                    output.push_back(Event::meta(&service, meta));
                }
            }
            (EventKind::Current, ..) => self.complete(&service, output),
            // Incomplete events, and kinds that this version of the client does not know.
            (EventKind::Up | EventKind::Update | EventKind::Down, None, _)
            | (EventKind::ServiceMeta, _, None)
            | (EventKind::Unknown, ..) => {}
        }
    }

    /// A new instance gives an `up`, a changed registration an `update`, an unchanged one no event.
    fn up(&mut self, service: &str, instance: Instance) -> Option<Event> {
        if let Some(listed) = &mut self.listed {
            listed.insert(instance.id.clone());
        }
        let before = self.instances.insert(instance.id.clone(), instance.clone());
        match before {
            None => Some(Event::about(service, EventKind::Up, instance)),
            Some(before) if !before.same_registration(&instance) => {
                Some(Event::about(service, EventKind::Update, instance))
            }
            Some(_) => None,
        }
    }

    /// The list is complete: instances that are not in it were removed.
    fn complete(&mut self, service: &str, output: &mut VecDeque<Event>) {
        if let Some(listed) = self.listed.take() {
            let gone = |id: &InstanceId, _: &mut Instance| !listed.contains(id);
            let mut left: Vec<_> =
                self.instances.extract_if(.., gone).map(|(_, one)| one).collect();
            left.sort_by_key(|instance| instance.index);
            output.extend(left.into_iter().map(|one| Event::about(service, EventKind::Down, one)));
            if self.instances.is_empty() && self.leader.take().is_some() {
                output.push_back(Event::leader(service, None));
            }
        }
        output.push_back(Event::current(service));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An instance whose index is the first byte of its address.
    fn instance(addr: &str, meta: &str) -> Instance {
        let index = addr.bytes().next().map_or(0, u64::from);
        Instance { index, ..Instance::new("tcp", addr).with_meta("k", meta) }
    }

    fn meta(data: u32, index: u64) -> Event {
        Event::meta("web", ServiceMeta { index, ..ServiceMeta::create(&data).unwrap() })
    }

    fn up(addr: &str, meta: &str) -> Event {
        Event::about("web", EventKind::Up, instance(addr, meta))
    }

    fn leader(addr: &str) -> Event {
        Event::leader("web", Some(instance(addr, "1")))
    }

    fn output(view: &mut ServiceView, events: Vec<Event>) -> Vec<String> {
        let mut output = VecDeque::new();
        events.into_iter().for_each(|event| view.apply(event, &mut output));
        let word = |event: Event| match event.instance {
            Some(instance) => format!("{} {}", event.kind, instance.addr),
            None => event.kind.to_string(),
        };
        output.into_iter().map(word).collect()
    }

    /// A caller that selects over the watch and frequent other events drops the future again and again.
    #[tokio::test]
    async fn a_dropped_future_does_not_prolong_the_reconnection_delay() {
        let closed = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
        let client = Client::new(&crate::Servers::parse(&format!("http://{closed}"))).unwrap();
        let mut watch = client.watch("db");
        for _ in 0..40 {
            tokio::time::timeout(Duration::from_millis(2), watch.next()).await.unwrap_err();
        }
        assert!(watch.backoff.attempts() < 20, "{} delays", watch.backoff.attempts());
    }

    #[test]
    fn a_reconnection_tells_the_differences_only() {
        let mut view = ServiceView::default();
        view.reconnected();
        let first = vec![up("a:1", "1"), up("b:1", "1"), up("c:1", "1"), leader("a:1"), meta(1, 5)];
        assert_eq!(
            output(&mut view, first),
            ["up a:1", "up b:1", "up c:1", "leader a:1", "service_meta"]
        );
        assert_eq!(output(&mut view, vec![Event::current("web")]), ["current"]);
        view.reconnected();
        let again = vec![up("b:1", "2"), up("c:1", "1"), up("d:1", "1"), leader("b:1"), meta(2, 9)];
        assert_eq!(
            output(&mut view, again),
            ["update b:1", "up d:1", "leader b:1", "service_meta"]
        );
        assert_eq!(output(&mut view, vec![Event::current("web")]), ["down a:1", "current"]);
        view.reconnected();
        let same = vec![up("b:1", "2"), up("c:1", "1"), up("d:1", "1"), leader("b:1"), meta(2, 9)];
        assert_eq!(output(&mut view, same), [] as [&str; 0]);
        view.reconnected();
        let nothing_left = vec![Event::current("web")];
        assert_eq!(
            output(&mut view, nothing_left),
            ["down b:1", "down c:1", "down d:1", "leader", "current"]
        );
    }

    #[test]
    fn live_events_pass_unchanged() {
        let mut view = ServiceView::default();
        let live = vec![
            up("a:1", "1"),
            leader("a:1"),
            leader("a:1"),
            Event::about("web", EventKind::Down, instance("a:1", "1")),
            Event::leader("web", None),
        ];
        assert_eq!(
            output(&mut view, live),
            ["up a:1", "leader a:1", "leader a:1", "down a:1", "leader"]
        );
    }
}
