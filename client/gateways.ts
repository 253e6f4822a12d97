/** The URLs of one service at several gateways. Calls stay with one gateway until it fails. */
export class Gateways {
  readonly urls: readonly string[];
  #at = 0;

  constructor(urls: readonly (string | URL)[]) {
    if (urls.length === 0) throw new TypeError("at least one URL is required");
    this.urls = urls.map((it) => `${it}`.replace(/\/$/, ""));
  }

  /** The gateway that currently receives calls. */
  get current(): string {
    return this.urls[this.#at];
  }

  /** Moves on from a gateway that failed, unless another call has done so already. */
  failed(url: string): void {
    if (url === this.current) this.#at = (this.#at + 1) % this.urls.length;
  }
}

/**
 * A body that `fetch` sends once at most. Deno sends a string again when a pooled connection breaks,
 * although the gateway may have run the call.
 */
export function sentOnce(body: BodyInit | null): BodyInit | null {
  if (!("Deno" in globalThis) || (body !== null && typeof body !== "string")) return body;
  return new Blob([body ?? ""]).stream().pipeThrough(new TransformStream());
}

/** True if `fetch` failed before it had a connection. Node and Deno tell; browsers do not. */
export function neverConnected(error: unknown): boolean {
  const { code, message } = Object(Object(error).cause);
  return /^(ECONNREFUSED|ENOTFOUND|EAI_AGAIN|UND_ERR_CONNECT_TIMEOUT)$/.test(code) ||
    /client error \(Connect\)/.test(message);
}
