/** How many idempotency keys a client remembers the gateway of. */
const maxKeys = 10_000;

/** The URLs of one service at several gateways. Calls stay with one gateway until it fails. */
export class Gateways {
  readonly urls: readonly string[];
  #at = 0;
  /** Only the gateway that took an idempotency key can recognise a repeat. Oldest first. */
  readonly #byKey = new Map<string, string>();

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

  /** The gateway that may have run a call with this key. */
  pinned(key: string | undefined): string | undefined {
    return this.#byKey.get(key!);
  }

  /** Records the gateway of a key, or without a URL forgets it. */
  pin(key: string | undefined, url?: string): void {
    if (!key || this.urls.length === 1) return;
    this.#byKey.delete(key);
    if (url) this.#byKey.set(key, url);
    if (this.#byKey.size > maxKeys) this.#byKey.delete(this.#byKey.keys().next().value!);
  }
}

/**
 * A body that `fetch` sends once at most. Deno sends a string again when a pooled connection breaks,
 * and if that second connection is refused, it looks as if nothing had been sent.
 */
export function sentOnce(body: BodyInit | null): BodyInit | null {
  if (!("Deno" in globalThis) || body instanceof ReadableStream) return body;
  return new Blob([body as string ?? ""]).stream().pipeThrough(new TransformStream());
}

/** True if `fetch` failed before it had a connection. Node and Deno tell; browsers do not. */
export function neverConnected(error: unknown): boolean {
  const { code, message } = Object(Object(error).cause);
  return /^(ECONNREFUSED|ENOTFOUND|EAI_AGAIN|UND_ERR_CONNECT_TIMEOUT)$/.test(code) ||
    /client error \(Connect\)/.test(message);
}
