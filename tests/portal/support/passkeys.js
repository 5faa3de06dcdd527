// Chromium's virtual authenticators, as the devices of one tab.

const DEVICE = { protocol: "ctap2", hasResidentKey: true, hasUserVerification: true, isUserVerified: true, automaticPresenceSimulation: true };

/** One device is within reach at a time. The others keep their passkeys in `#drawer`. */
export class Devices {
  #drawer = new Map();
  #current;

  /** A virtual device responds to autofill by itself, so autofill is off except at a URL from `allowAutofill`. */
  static async attach(tab) {
    await tab.devtools.send("WebAuthn.enable");
    await tab.page.addInitScript(() => {
      if (window.PublicKeyCredential && !location.hash.includes("autofill")) PublicKeyCredential.isConditionalMediationAvailable = async () => false;
    });
    return Object.assign(new Devices(), { devtools: tab.devtools });
  }

  static allowAutofill(url) {
    return `${url}#autofill`;
  }

  /** Puts the current device away, and takes out the named one, which is new the first time. */
  async use(name) {
    if (this.#current) {
      this.#drawer.set(this.#current.name, await this.passkeys());
      await this.#send("removeVirtualAuthenticator");
    }
    const { authenticatorId } = await this.devtools.send("WebAuthn.addVirtualAuthenticator", { options: { ...DEVICE, transport: "internal" } });
    this.#current = { name, authenticatorId };
    for (const credential of this.#drawer.get(name) ?? []) await this.#send("addCredential", { credential });
  }

  async passkeys() {
    return (await this.#send("getCredentials")).credentials;
  }

  #send(method, parameters = {}) {
    return this.devtools.send(`WebAuthn.${method}`, { authenticatorId: this.#current.authenticatorId, ...parameters });
  }
}
