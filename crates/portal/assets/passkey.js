// Calls WebAuthn for the page's passkey form, and submits the result in hidden fields.
// Options and texts come from the data attributes that forms.html writes.
(() => {
  if (!window.PublicKeyCredential) return;
  for (const part of document.querySelectorAll("[data-passkey]")) part.hidden = part.dataset.passkey === "without";
  // Without this script the default is an app, because a passkey would not work.
  const preferred = document.querySelector("[data-preferred] input");
  if (preferred) preferred.checked = true;
  const box = document.querySelector(".passkey");
  if (!box) return;
  const [form, data] = [box.closest("form"), box.dataset];
  const imported = box.querySelector("#imported-key");
  imported.hidden = !(data.get && JSON.parse(data.get).imported);

  const FETCH_MS = 10_000;
  const RESEND_MS = 5000;
  const RENEW_MS_MIN = 15_000;
  const CLOCK_CHECK_MS = 1000;
  // The form itself expires after an hour.
  const autofillEnds = Date.now() + 3_600_000;
  const decode = (text) => Uint8Array.from(atob(text.replaceAll("-", "+").replaceAll("_", "/")), (letter) => letter.charCodeAt(0));
  const encode = (buffer) => {
    const letters = Array.from(new Uint8Array(buffer ?? 0), (byte) => String.fromCharCode(byte));
    return btoa(letters.join("")).replaceAll("+", "-").replaceAll("/", "_").replaceAll("=", "");
  };

  /** A login without a password fetches its challenge, so the page never waits for one or holds an old one. */
  async function loadOptions() {
    if (!data.source) return JSON.parse(data.create ?? data.get);
    const response = await fetch(data.source, { signal: AbortSignal.timeout?.(FETCH_MS) }).catch(() => null);
    if (!response?.ok) throw new DOMException("no challenge", "NetworkError");
    return response.json();
  }

  function callBrowser(options, settings) {
    const publicKey = { ...options, challenge: decode(options.challenge) };
    if (!data.create) return navigator.credentials.get({ publicKey, ...settings });
    publicKey.user = { ...options.user, id: decode(options.user.id) };
    publicKey.excludeCredentials = options.excludeCredentials.map((id) => ({ type: "public-key", id: decode(id) }));
    return navigator.credentials.create({ publicKey });
  }

  function toFields({ rawId, response }) {
    const fields = {
      credential_id: rawId,
      client_data: response.clientDataJSON,
      attestation: response.attestationObject,
      authenticator_data: response.authenticatorData,
      signature: response.signature,
      user_handle: response.userHandle,
    };
    return Object.entries(fields).map(([name, value]) => [name, encode(value)]);
  }

  /** Reads or replaces the last new passkey of this tab. It holds no secret. */
  function lastCreated(value) {
    try {
      if (value) sessionStorage.setItem("passkey", JSON.stringify(value));
      return JSON.parse(sessionStorage.getItem("passkey"));
    } catch {
      return null;
    }
  }

  /** A retry sends the same new passkey. Another would overwrite it on the device, although the cluster may have stored it. */
  async function obtain(isImported) {
    const options = await loadOptions();
    if (isImported) options.allowCredentials = options.imported.map((id) => ({ type: "public-key", id: decode(id) }));
    const last = lastCreated();
    if (last?.challenge === options.challenge) return last.fields;
    const fields = toFields(await callBrowser(options));
    if (data.create) lastCreated({ challenge: options.challenge, fields });
    return fields;
  }

  let isBusy = false;
  function send(fields) {
    isBusy = true;
    // The person may stop the navigation.
    setTimeout(() => (isBusy = false), RESEND_MS);
    for (const [name, value] of fields) form.elements[name].value = value;
    form.submit();
  }

  /** Offers passkeys in the user id's autofill, and renews the challenge before it expires. */
  let autofill;
  async function offerAutofill() {
    autofill?.abort();
    const { signal } = (autofill = new AbortController());
    if (!data.source || Date.now() > autofillEnds || !(await PublicKeyCredential.isConditionalMediationAvailable?.())) return;
    const options = await loadOptions().catch(() => null);
    if (signal.aborted) return;
    // A timer can stand still while the computer sleeps, so the clock decides.
    const renewAt = Date.now() + Math.max((options?.timeout ?? 0) * 0.8, RENEW_MS_MIN);
    const timer = setInterval(() => isBusy || Date.now() < renewAt || offerAutofill(), CLOCK_CHECK_MS);
    signal.addEventListener("abort", () => clearInterval(timer));
    if (!options) return;
    // The person did not press anything here, so a failure needs no message.
    await callBrowser(options, { mediation: "conditional", signal }).then(toFields).then(send, () => {});
  }

  form.addEventListener("submit", async (event) => {
    event.preventDefault();
    // The double-click guard of portal.js would block the other forms after a cancelled dialog.
    event.stopPropagation();
    if (isBusy) return;
    isBusy = true;
    autofill?.abort();
    box.querySelector(".error")?.remove();
    try {
      send(await obtain(event.submitter === imported));
    } catch ({ name }) {
      const texts = { NotAllowedError: data.cancelled, AbortError: data.cancelled, NetworkError: data.unavailable };
      const text = data.create && name === "InvalidStateError" ? data.duplicate : (texts[name] ?? data.failed);
      const message = Object.assign(document.createElement("p"), { className: "error", textContent: text });
      message.setAttribute("role", "alert");
      box.prepend(message);
      isBusy = false;
      offerAutofill();
    }
  });

  // A password manager that responds by itself would repeat a refused login without end.
  if (!document.querySelector("#notice.bad")) offerAutofill();

  const credentialId = form.dataset.refused;
  if (!credentialId) return;
  lastCreated({});
  PublicKeyCredential.signalUnknownCredential?.({ rpId: JSON.parse(data.create).rp.id, credentialId }).catch(() => {});
})();
