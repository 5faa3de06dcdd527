// Keeps the demo page's ticks and mailbox current. Without it, the page's links refresh them.
(() => {
  const PAUSE_MS = 2000;
  const liveParts = (page) => [...page.querySelectorAll("[data-live]")];
  const position = (page) => page.querySelector("input[name=position]").value;
  // Compared with the server's HTML, so that an opened message or a selected code stays as it is.
  const shown = new Map(liveParts(document).map((part) => [part.id, part.innerHTML]));
  // A reload would cancel a button's request.
  let isSubmitting = false;
  addEventListener("submit", () => (isSubmitting = true));
  addEventListener("pageshow", () => (isSubmitting = false));

  async function update() {
    if (document.hidden || isSubmitting) return;
    // With cookies, this request could use up a notice that is meant for another tab.
    const options = { credentials: "omit", signal: AbortSignal.timeout(10_000) };
    const response = await fetch(`/demo?lang=${document.documentElement.lang}`, options);
    if (!response.ok) return;
    const page = new DOMParser().parseFromString(await response.text(), "text/html");
    if (isSubmitting) return;
    if (position(page) !== position(document)) return location.reload();
    for (const part of liveParts(page).filter(({ id, innerHTML }) => shown.get(id) !== innerHTML)) {
      shown.set(part.id, part.innerHTML);
      document.getElementById(part.id).replaceChildren(...part.childNodes);
    }
  }

  // A failed request leaves the page as it is, until the next one.
  const poll = () => setTimeout(() => update().then(poll, poll), PAUSE_MS);
  poll();
})();
