/** Helpers for the tests of `quic`: transports on loopback, and raw QUIC clients. */
import assert from "node:assert/strict";
import type { Credentials } from "../../core/contracts/identity.ts";
import type { Connection, Transport } from "../../core/contracts/transport.ts";
import { parseHostPort } from "../../core/kit/address.ts";
import { pattern, RecordingEnd } from "../../plugins/conformance/connection_ends.ts";
import { testSettings } from "../harness/settings.ts";
import { type StartedPlugin, type StartOptions, startPlugin } from "../harness/start_plugin.ts";
import quic from "../../plugins/transports/quic.ts";
import { bootstrapCa, bootstrapName } from "../../plugins/transports/quic/certificate.ts";
import { pinnedOptions } from "../../plugins/transports/quic/dialer.ts";
import { quicOptions } from "../../plugins/transports/quic/session.ts";
import { QuicStream } from "../../plugins/transports/quic/stream.ts";

/** A running transport. */
export interface TestTransport extends StartedPlugin<Transport> {
  /** `host:port`; empty without a listener. */
  readonly address: string;
  /** Replaces its credentials. */
  renew(credentials: Credentials): void;
  /** Dials and opens a connection. */
  dial(address: string): Promise<RecordingEnd>;
  /** Waits for the next inbound connection, and opens it. */
  next(): Promise<RecordingEnd>;
}

/** Starts a transport with these credentials, valid or not. */
export async function startQuic(
  credentials: Credentials,
  { listens = true, ...options }: StartOptions & { readonly listens?: boolean } = {},
): Promise<TestTransport> {
  let changed = (_: Credentials): void => {};
  const onCredentials = (it: typeof changed): Disposable => {
    changed = it;
    return { [Symbol.dispose]: () => {} };
  };
  const settings = testSettings({ bindAddress: listens ? "127.0.0.1:0" : undefined });
  const needs = { settings, identity: { credentials, onCredentials } };
  const started = await startPlugin(quic, { ...options, needs });
  const { value } = started;
  const inbound = new TransformStream<Connection, Connection>();
  const [writer, reader] = [inbound.writable.getWriter(), inbound.readable.getReader()];
  value.accept((connection) => void writer.write(connection));
  const limits = { signal: new AbortController().signal, timeoutMs: 30_000 };
  return {
    ...started,
    address: value.addresses[0]?.slice("quic://".length) ?? "",
    renew: (next) => changed(next),
    dial: async (address) => new RecordingEnd(await value.dial(address, limits)),
    next: async () => new RecordingEnd((await reader.read()).value!),
  };
}

/** Returns both ends of a new connection, the dialer's first. */
export async function pair(
  from: TestTransport,
  to: TestTransport,
  address: string = to.address,
): Promise<[RecordingEnd, RecordingEnd]> {
  return [await from.dial(address), await to.next()];
}

/** Checks that bytes pass in both directions. */
export async function assertCarries([near, far]: readonly RecordingEnd[]): Promise<void> {
  for (const [from, to] of [[near!, far!], [far!, near!]] as const) {
    const expected = to.length + 100;
    await from.write(pattern(100));
    await to.received(expected);
    assert.equal(to.length, expected);
  }
}

/** Returns why the peer of a connection was rejected. */
export function reasonOf({ connection: { authentication } }: RecordingEnd): string {
  assert.ok(authentication.kind === "rejected", `the peer is ${authentication.kind}`);
  return authentication.reason;
}

/** A QUIC client without the plugin's handshake. */
export class RawClient implements AsyncDisposable {
  readonly #endpoint = new Deno.QuicEndpoint({ hostname: "127.0.0.1" });
  readonly #closed: Promise<unknown>[] = [];
  readonly #address: string;

  constructor(address: string) {
    this.#address = address;
  }

  /** Asks for the listener's pin. */
  async pin(): Promise<Uint8Array> {
    const quic = await this.connect();
    const stream = new QuicStream(await quic.createBidirectionalStream());
    await stream.send();
    const [pin] = await stream.receive();
    quic.close();
    return pin!;
  }

  /** Completes the TLS handshake. */
  async connect(pin?: Uint8Array): Promise<Deno.QuicConn> {
    const { host: hostname, port } = parseHostPort(this.#address);
    const quic = await Deno.connectQuic<false>({
      ...{ ...quicOptions, hostname, port, endpoint: this.#endpoint },
      maxConcurrentUnidirectionalStreams: 1,
      ...pin ? pinnedOptions(pin) : { serverName: bootstrapName, caCerts: [bootstrapCa()] },
    });
    this.#closed.push(quic.closed.catch(() => {}));
    return quic;
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#endpoint.close();
    await Promise.all(this.#closed);
  }
}
