/** Two fake nodes for tests: `a` listens nowhere, and dials `b` on the networks `b` and `b2`. */
import assert from "node:assert/strict";
import { type PathInfo, routeChanged } from "../../core/contracts/peers.ts";
import { FakeNet, FakeNode, type FakeNodeOptions, type Wire } from "./network.ts";

/** The frame type of the numbered messages. */
export const numbered = 0x03ff;

/** A pair of nodes that exchange numbered messages, and check that each arrives once, in order. */
export class TwoNetworks {
  readonly net: FakeNet;
  readonly a: FakeNode;
  readonly b: FakeNode;
  /** The route changes that `a` has emitted, as `cause to`. */
  readonly changes: string[] = [];
  /** The longest time that a message has taken, in ms. */
  longestMs = 0;
  readonly #sent = { a: 0, b: 0 };
  readonly #received = { a: 0, b: 0 };
  readonly #cut = new Map<string, "both" | "to b" | "to a">();
  #disorder = 0;

  /** @param aListens true if `a` listens as well, on `a` and `a2`. */
  constructor(
    paths: Record<string, unknown> = {},
    b: FakeNodeOptions = {},
    seed = 1,
    aListens = false,
  ) {
    const net = this.net = new FakeNet(seed);
    const listening = { config: { paths: { addresses: ["memory://a", "memory://a2"], ...paths } } };
    this.a = new FakeNode(net, "a", aListens ? listening : { address: null, config: { paths } });
    if (aListens) net.listeners.set("a2", (connection) => this.a.peers.accept(connection));
    const addresses = ["memory://b", "memory://b2"];
    this.b = new FakeNode(net, "b", { config: { paths: { addresses, ...paths } }, ...b });
    net.listeners.set("b2", (connection) => this.b.peers.accept(connection));
    this.a.host.on(routeChanged, ({ cause, to }) => void this.changes.push(`${cause} ${to}`));
    for (const id of ["a", "b"] as const) {
      this[id].peers.handle(numbered, {
        message: (_link, _fields, body) => {
          const [number, sentMs] = new Float64Array(body.slice(0, 16).buffer);
          if (number !== this.#received[id]++) this.#disorder++;
          this.longestMs = Math.max(this.longestMs, net.host.now() - sentMs!);
        },
      });
    }
    this.a.hint("b", "b");
  }

  /** Links the nodes, and sends messages until a standby connection can be ready. */
  async start(): Promise<this> {
    await this.net.settled(this.a.peers.connect("b"));
    await this.net.host.until(() => this.b.linked("a"));
    await this.traffic(5000);
    return this;
  }

  /** The number of messages that are sent and have not arrived. */
  get inFlight(): number {
    return this.#sent.a + this.#sent.b - this.#received.a - this.#received.b;
  }

  /** Sends a message each way every 20 ms. */
  async traffic(ms: number, bytes = 16): Promise<void> {
    const { host } = this.net;
    for (let passed = 0; passed < ms; passed += 20) {
      for (const [from, to] of [["a", "b"], ["b", "a"]] as const) {
        const link = this[from].link(to);
        if (link === undefined || link.full) continue;
        const body = new Uint8Array(bytes);
        new Float64Array(body.buffer, 0, 2).set([this.#sent[from]++, host.now()]);
        link.send(numbered, {}, body);
      }
      await host.advance(20);
    }
  }

  /** Silently stops the bytes on a network. */
  cut(network: string, direction: "both" | "to b" | "to a" = "both"): void {
    this.#cut.set(network, direction);
    this.net.silent.add(network);
    for (const { dialer, acceptor } of this.wires(network)) {
      if (direction !== "to a") acceptor.pause();
      if (direction !== "to b") dialer.pause();
    }
  }

  heal(network: string): void {
    this.#cut.delete(network);
    this.net.silent.delete(network);
    for (const { to, dialer, acceptor } of this.net.wires) {
      if (to === network) { for (const end of [dialer, acceptor]) end.resume(); }
    }
  }

  /** The open connections on a network. */
  wires(network: string): Wire[] {
    return this.net.open.filter(({ to }) => to === network);
  }

  /** The paths as `a` sees them. */
  get paths(): readonly PathInfo[] {
    return this.a.peers.get("b")?.paths ?? [];
  }

  /** The paths as `address state`. */
  get states(): string[] {
    return this.paths.map((it) => `${it.remoteAddress} ${it.state}`);
  }

  /**
   * Checks that every message has arrived once and in order, and that no link has gone down.
   * @param unexpected matches the events that must not have occurred.
   */
  async checkDelivery(unexpected: RegExp = /down|refused/): Promise<void> {
    await this.net.host.until(() => this.inFlight === 0, 10_000);
    assert.equal(this.#disorder, 0, "messages were lost, repeated or reordered");
    assert.deepEqual(
      [...this.a.events, ...this.b.events].filter((it) => unexpected.test(it)),
      [],
    );
  }

  /** Stops both nodes, and checks that nothing is left behind. */
  async stop(): Promise<void> {
    for (const network of [...this.#cut.keys()]) this.heal(network);
    await this.a.stop();
    await this.b.stop();
    await this.net.host.advance(1000);
    this.net.checkNothingLeft();
  }
}
