/** The conformance suite of transports. */
import assert from "node:assert/strict";
import {
  codeOf,
  type Connection,
  partsOf,
  type Plugin,
  textOf,
  type Transport,
  transport,
} from "../../core/mod.ts";
import { connectionRules } from "./connection.ts";
import { assertSameBytes, echo, pattern, RecordingEnd } from "./connection_ends.ts";
import { anyPort, type Instance, type InstanceOptions, type Sandbox } from "./sandbox.ts";
import { type ConformanceOptions, declareRules, type Rules } from "./suite.ts";

/** Options of {@linkcode transportConformance}. */
export interface TransportConformanceOptions extends ConformanceOptions {
  /**
   * Returns the settings that make the plugin listen at an address, or at a free one if that is
   * undefined. Default: `{ bindAddress: address ?? "127.0.0.1:0" }`.
   */
  readonly listenAt?: (address: string | undefined) => object;
}

/** A transport that listens, and one that only dials. */
interface Pair {
  readonly sandbox: Sandbox<Transport>;
  readonly server: Instance<Transport>;
  readonly client: Transport;
  /** The server's address, without its scheme. */
  readonly address: string;
  listen(id: string, address?: string): Promise<Instance<Transport>>;
}

const dialOnly: InstanceOptions = { listens: false };

function addressOf({ addresses: [address] }: Transport): string {
  assert.ok(address !== undefined, "it announces no address: see the option listenAt");
  return address.slice(address.indexOf("://") + 3);
}

function dial(
  from: Transport,
  to: string,
  signal = new AbortController().signal,
): Promise<Connection> {
  return from.dial(to, { signal, timeoutMs: 30_000 });
}

/** Returns both ends of a new connection, the dialler's first. */
async function connect(from: Transport, to: Transport): Promise<[Connection, Connection]> {
  const { promise, resolve } = Promise.withResolvers<Connection>();
  using _accepting = to.accept(resolve);
  return [await dial(from, addressOf(to)), await promise];
}

function assertNames(error: unknown, code: string, address: string): true {
  assert.equal(codeOf(error), code);
  assert.ok(textOf(error).includes(address), `${address} is missing from: ${textOf(error)}`);
  return true;
}

const transportRules: Readonly<Record<string, (pair: Pair) => Promise<void>>> = {
  async "announces where it listens, and describes its connections"({ sandbox, server, client }) {
    const { scheme, addresses, id } = server.value;
    assert.equal(id, sandbox.plugin.name);
    assert.deepEqual(addresses, [`${scheme}://${addressOf(server.value)}`]);
    assert.deepEqual(client.addresses, []);
    const [near, far] = await connect(client, server.value);
    assert.deepEqual([near.transport, far.transport], [id, id]);
    assert.equal(near.remoteAddress, addressOf(server.value));
    if (near.localAddress !== "") assert.equal(far.remoteAddress, near.localAddress);
    assert.equal(far.localAddress, near.remoteAddress);
    assert.equal(near.encryption, far.encryption);
  },

  async "reports only nodes of its own CA as verified"({ sandbox, server, client }) {
    const idOf = ({ authentication: it }: Connection) =>
      it.kind === "verified" ? it.principal.id : it.kind;
    const ids = (await connect(client, server.value)).map(idOf);
    assert.deepEqual(ids, ids[0] === "fiat" ? ["fiat", "fiat"] : ["a", "b"]);
    const stranger = await sandbox.start("b", { ...dialOnly, ca: "other" });
    const ends: Connection[] = [];
    using _accepting = server.value.accept((it) => ends.push(it));
    await dial(stranger.value, addressOf(server.value)).then((it) => ends.push(it), () => {});
    // A later handshake gives the server time to finish that one.
    await dial((await sandbox.start("c", dialOnly)).value, addressOf(server.value));
    const verified = ends.map(idOf).filter((it) => it === "a" || it === "b");
    assert.deepEqual(verified, [], "a certificate of another CA was accepted");
  },

  async "fails with unreachable, and names the address, if nobody listens"(
    { server, client, address },
  ) {
    await server.stop();
    await assert.rejects(dial(client, address), (it) => assertNames(it, "unreachable", address));
  },

  async "fails with address_in_use, and names the address, if that is taken"({ address, listen }) {
    await assert.rejects(
      listen("c", address),
      (it) => assertNames(partsOf(it, "cause").cause, "address_in_use", address),
    );
  },

  async "fails with aborted if the signal aborts before or during a dial"({ client, address }) {
    await assert.rejects(dial(client, address, AbortSignal.abort()), { code: "aborted" });
    const abort = new AbortController();
    const dialling = dial(client, address, abort.signal);
    abort.abort();
    await assert.rejects(dialling, { code: "aborted" });
  },

  async "holds 128 connections until accept is called, and closes the rest"(pair) {
    const { sandbox, server, client, address } = pair;
    const dials = await Promise.allSettled(
      Array.from({ length: 136 }, () => dial(client, address)),
    );
    const ends = dials.flatMap((it) => it.status === "fulfilled" ? new RecordingEnd(it.value) : []);
    const open = () => ends.filter((it) => it.closedCount === 0);
    await sandbox.until("at most 128 connections are open", () => open().length <= 128);
    const accepted: RecordingEnd[] = [];
    using _accepting = server.value.accept((it) => accepted.push(new RecordingEnd(it)));
    assert.equal(accepted.length, 128);
    await Promise.all(accepted.map((it) => it.write(pattern(1))));
    await Promise.all(open().map((it) => it.received(1)));
  },

  async "has one subscriber at a time, and holds connections between two"(pair) {
    const { server: { value: server }, client, address } = pair;
    const first = server.accept(() => assert.fail("a disposed subscriber got a connection"));
    assert.throws(() => server.accept(() => {}), { code: "duplicate_handler" });
    first[Symbol.dispose]();
    void new RecordingEnd(await dial(client, address)).write(pattern(100));
    const reader = new RecordingEnd(await new Promise((resolve) => server.accept(resolve)));
    await reader.received(100);
    assertSameBytes(reader.bytes, pattern(100));
  },

  async "keeps concurrent connections apart"({ server, client, address }) {
    using _accepting = server.value.accept(echo);
    await Promise.all(Array.from({ length: 64 }, async (_, at) => {
      const end = new RecordingEnd(await dial(client, address));
      const sent = pattern(40_000 + at, at + 1);
      await end.write(sent);
      await end.received(sent.length);
      assertSameBytes(end.bytes, sent);
    }));
  },

  async "closes every connection when it stops, and dials no more"({ sandbox, server, listen }) {
    const [a, c] = [server.value, (await listen("c")).value];
    const ends = [...await connect(c, a), ...await connect(a, c), await dial(c, addressOf(a))]
      .map((it) => new RecordingEnd(it));
    await server.stop();
    await sandbox.wait("all connections close", Promise.all(ends.map((it) => it.closed)));
    assert.deepEqual(ends.map((it) => it.closedCount), [1, 1, 1, 1, 1]);
    await assert.rejects(dial(a, addressOf(c)), { code: "unreachable" });
  },
};

/** Declares a test for each rule of the `Transport` and `Connection` contracts. */
export function transportConformance(
  plugin: Plugin<Transport>,
  options: TransportConformanceOptions = {},
): void {
  const { listenAt = (bindAddress = anyPort) => ({ bindAddress }), ...common } = options;
  const start = async (sandbox: Sandbox<Transport>): Promise<Pair> => {
    const listen = (id: string, at?: string) => sandbox.start(id, { config: listenAt(at) });
    const [server, { value: client }] = [await listen("a"), await sandbox.start("b", dialOnly)];
    return { sandbox, server, client, address: addressOf(server.value), listen };
  };
  const rules: Record<string, Rules<Transport>[string]> = {};
  for (const [rule, check] of Object.entries(connectionRules)) {
    rules[rule] = async (sandbox) => {
      const { client, server } = await start(sandbox);
      await check(...await sandbox.wait("it connects", connect(client, server.value)), sandbox);
    };
  }
  for (const [rule, check] of Object.entries(transportRules)) {
    rules[rule] = async (sandbox) => check(await start(sandbox));
  }
  declareRules([transport], plugin, common, rules);
}
