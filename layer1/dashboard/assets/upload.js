// Sends the file of a form that has an element `data-upload`. The file is the request's body, so that the dashboard
// can pass it on as a stream; the other fields travel in a header (see src/dispatch.rs).

const LOST = "The connection was lost. The data may have changed if the upload was complete: check it, or try again.";

/** @param {BeforeUnloadEvent} event */
function keepPage(event) {
  event.preventDefault();
}

/**
 * @param {HTMLFormElement} form
 * @param {HTMLElement} panel
 */
function upload(form, panel) {
  const [status, progress, button] = [panel.querySelector("p"), panel.querySelector("progress"), form.querySelector("button.primary")];
  if (!status || !progress || !button || button.hasAttribute("aria-busy")) return;
  const fields = new URLSearchParams();
  /** @type {File | undefined} */
  let file;
  new FormData(form).forEach((value, name) => {
    if (typeof value === "string") fields.append(name, value);
    else file = value;
  });
  fields.set("file_name", file?.name ?? "");
  fields.set("file_size", String(file?.size ?? 0));

  const request = new XMLHttpRequest();
  request.upload.onprogress = ({ loaded, total }) => {
    Object.assign(progress, { max: total, value: loaded });
    status.textContent = loaded < total ? `Uploading: ${Math.floor((100 * loaded) / total)}%` : "Uploaded. Keep this page open until it is processed.";
  };
  request.onloadend = () => {
    removeEventListener("beforeunload", keepPage);
    if (request.status === 204) return location.reload();
    button.removeAttribute("aria-busy");
    progress.hidden = true;
    Object.assign(status, { className: "alert danger", textContent: request.responseText || LOST });
    const dialog = form.closest("dialog");
    if (dialog && !dialog.open) dialog.showModal();
  };
  Object.assign(status, { className: "hint", textContent: "Uploading" });
  panel.hidden = progress.hidden = false;
  button.setAttribute("aria-busy", "true");
  addEventListener("beforeunload", keepPage);
  request.open("POST", form.action);
  request.setRequestHeader("Upload-Fields", fields.toString());
  request.send(file);
}

// It captures the event, so that main.js sees that the form is not submitted.
document.addEventListener("submit", (event) => {
  const form = event.target;
  if (!(form instanceof HTMLFormElement)) return;
  const panel = form.querySelector("[data-upload]");
  if (!(panel instanceof HTMLElement)) return;
  event.preventDefault();
  upload(form, panel);
}, { capture: true });
