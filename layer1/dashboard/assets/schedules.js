// Offers the browser's list of time zones for a schedule. A new one gets the visitor's own zone.

const select = document.querySelector("select[name=timezone]");
if (select instanceof HTMLSelectElement) {
  // After a failure or for an existing schedule, the only option is the zone that was chosen.
  const isChosen = select.form?.hasAttribute("data-keep") || select.dataset.stored === "true";
  const selected = isChosen ? select.value : Intl.DateTimeFormat().resolvedOptions().timeZone;
  const zones = new Set(["UTC", ...[selected, ...Intl.supportedValuesOf("timeZone")].sort()]);
  select.replaceChildren(...[...zones].map((zone) => new Option(zone, zone, false, zone === selected)));
  // This updates the form's command, and keeps live updates from replacing the options.
  select.dispatchEvent(new Event("input", { bubbles: true }));
}

export {};
