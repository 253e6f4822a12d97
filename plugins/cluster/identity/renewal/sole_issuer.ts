/**
 * Detects that this is the only full node that can issue certificates. Without it, no node could
 * join, and every certificate would expire.
 *
 * An issuer asks the linked full nodes until one is an issuer too, and again when that one goes.
 */
import { z } from "zod";
import {
  type Absence,
  anySignal,
  codeOf,
  defineMessage,
  type Handover,
  type HealthReport,
  type Holder,
  type Holding,
  type Host,
  type Messenger,
  peerDown,
  type Peers,
} from "../../../../core/mod.ts";
import type { NodeIssuer } from "./issuer.ts";

const isIssuer = defineMessage("certificate.renew/available", z.null(), z.boolean());
/** The time between two searches for another issuer, in ms. */
const searchMs = 10_000;
/** The same during a leave. */
const leaveSearchMs = 1000;
/** How long a node has to answer, in ms. */
const answerMs = 2000;
/** The time that a new full node has to get its intermediate CA, in ms. */
const graceMs = 20_000;
const problem =
  "it is the only node that can issue and renew certificates; give another full node " +
  "an intermediate CA: run `mycnet certs request` there";

/** The dependencies of {@linkcode SoleIssuer}. */
export interface SoleIssuerDependencies {
  readonly host: Host;
  readonly issuer: Pick<NodeIssuer, "canIssue" | "hasRoot">;
  readonly messenger: Pick<Messenger, "handle" | "request">;
  readonly peers: Pick<Peers, "links">;
  /** Aborts when the plugin stops. */
  readonly signal: AbortSignal;
}

/** A full node's ability to issue certificates, as a holder and a source of health. */
export class SoleIssuer implements Holder, AsyncDisposable {
  readonly #dependencies: SoleIssuerDependencies;
  readonly #owned = new DisposableStack();
  /** Another issuer that is linked. */
  #other: string | undefined;
  #isSole = false;
  /** Since when other full nodes have said that they cannot issue, and none that it can. */
  #refusedSinceMs: number | undefined;
  #isLeaving = false;
  #isDrained = false;
  #searching: Promise<void> | undefined;

  constructor(dependencies: SoleIssuerDependencies) {
    this.#dependencies = dependencies;
    const { host, messenger, issuer } = dependencies;
    const isAvailable = async () => await issuer.canIssue() && !this.#isLeaving && !this.#isDrained;
    this.#owned.use(messenger.handle(isIssuer, isAvailable));
    this.#owned.use(host.on(peerDown, ({ peer }) => {
      if (peer.id === this.#other) this.#other = undefined;
    }));
    this.#owned.use(host.every(searchMs, () => {
      if (this.#other === undefined) void this.#search();
    }));
  }

  /** Degraded if there are other full nodes, and none of them can issue. */
  health(): HealthReport {
    const nowMs = this.#dependencies.host.now();
    if (nowMs - (this.#refusedSinceMs ?? nowMs) < graceMs) return { status: "healthy" };
    return { status: "degraded", reason: problem, allowsDeploy: true };
  }

  holdings(absence: Absence): Holding[] {
    if (absence === "short" || !this.#isSole) return [];
    const blocker = this.health().reason;
    return [{ name: "the only certificate issuer", obstacle: problem, blocker }];
  }

  async handOver({ operation, signal }: Handover): Promise<void> {
    this.#isDrained ||= operation !== "leave";
    if (operation !== "leave" || this.#isLeaving) return;
    const { host, issuer } = this.#dependencies;
    this.#isLeaving = true;
    signal.addEventListener("abort", () => this.#isLeaving = false);
    const ended = anySignal(signal, this.#dependencies.signal);
    await this.#search();
    while (this.#isSole) {
      await host.sleep(leaveSearchMs, ended);
      await this.#search();
    }
    if (this.#other === undefined || !await issuer.hasRoot()) return;
    host.log.warn("This node has the root CA's key. Keep ca.key: new full nodes will need it.");
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#owned.dispose();
    await this.#searching;
  }

  #search(): Promise<void> {
    return this.#searching ??= this.#askPeers().finally(() => this.#searching = undefined);
  }

  async #askPeers(): Promise<void> {
    const { host, issuer, peers } = this.#dependencies;
    const linked = peers.links().map((it) => it.peer);
    const isNeeded = linked.length > 0 && await issuer.canIssue();
    const asked = isNeeded ? linked.filter((it) => it.type === "sclerotia") : [];
    const answers = await Promise.all(asked.map((it) => this.#ask(it.id)));
    this.#other = asked[answers.indexOf(true)]?.id;
    this.#isSole = isNeeded && this.#other === undefined;
    if (this.#isSole && answers.includes(false)) this.#refusedSinceMs ??= host.now();
    else this.#refusedSinceMs = undefined;
  }

  /** Returns whether a node issues certificates, or undefined if it does not answer. */
  async #ask(node: string): Promise<boolean | undefined> {
    const { messenger, signal } = this.#dependencies;
    try {
      return await messenger.request(node, isIssuer, null, { timeout: answerMs, signal });
    } catch (error) {
      // The node runs but cannot be asked, and most full nodes do issue.
      return codeOf(error) === "unhandled" || codeOf(error) === "permission_denied" || undefined;
    }
  }
}
