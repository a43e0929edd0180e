//! Orders and input of clients.

use std::time::Instant;

use super::{DEREGISTER_TIMEOUT, Supervisor};
use crate::protocol::{ClientFrame, Notice, Order, Request, State, Stream};

impl Supervisor {
    /// Carries out the orders that clients have sent.
    pub(super) fn read_orders(&mut self, now: Instant) {
        for at in 0..self.clients.len() {
            loop {
                let room = self.streams.has_room();
                let Some(frame) = self.clients.get(at).and_then(|client| client.next_frame(room))
                else {
                    break;
                };
                match frame {
                    ClientFrame::Stdin(bytes) => self.streams.push_input(&bytes),
                    // The kill is acknowledged, but a starting program could act on its input first.
                    ClientFrame::StdinEnd if self.holds(libc::SIGKILL) => {}
                    ClientFrame::StdinEnd => self.streams.end_input(),
                    ClientFrame::Request(request) => self.answer(at, request, now),
                }
            }
        }
    }

    fn answer(&mut self, at: usize, request: Request, now: Instant) {
        let error = self.obey(at, request.order, now).err();
        if let Some(client) = self.clients.get(at) {
            client.notify(&Notice::Reply { id: request.id, error });
        }
    }

    fn obey(&mut self, at: usize, order: Order, now: Instant) -> Result<(), String> {
        match order {
            Order::GetState => {
                let report = Notice::State(Box::new(self.report()));
                if let Some(client) = self.clients.get(at) {
                    client.notify(&report);
                }
            }
            Order::Resume => {
                self.resume_wanted = true;
                self.resume_if_wanted();
            }
            Order::Signal { signal } => {
                if !(1..=64).contains(&signal) {
                    return Err(format!("invalid signal {signal}"));
                }
                if self.holds(libc::SIGKILL) || self.holds(signal) {
                    // Sending this signal now would overtake the held one.
                    return Ok(());
                }
                if self.is_starting() || (signal == libc::SIGKILL && self.state < State::Running) {
                    self.held_signal = Some((signal, now));
                } else if signal != libc::SIGKILL
                    && self.held_signal.is_none()
                    && self.services.is_leaving()
                {
                    // A client that ordered both gets them in this order.
                    self.held_signal = Some((signal, now + DEREGISTER_TIMEOUT));
                } else {
                    self.send_signal(signal)?;
                }
            }
            Order::OpenOutput { stdout, stderr, init } => {
                // A terminal has only one output stream, so stderr ends at once.
                let wanted = [stdout, stderr, init];
                debug_assert_eq!(wanted.len(), Stream::ALL.len());
                let spools = &self.spools;
                if let Some(client) = self.clients.get(at) {
                    client.follow(wanted, spools);
                }
            }
            Order::Resize { height, width } => self.streams.resize(height, width)?,
            Order::Deregister => self.stop_services("asked to deregister", now),
            Order::SetDiscoverd { urls } => self.services.set_discoverd(&urls, now),
            Order::SuspendChecks { duration } => self.services.suspend_checks(duration, now),
            Order::HttpsResult { check, healthy } => {
                let result = if healthy { Ok(()) } else { Err(crate::services::Failure::Other) };
                self.services.check_result(check, result, now)
            }
        }
        Ok(())
    }
}
