/**
 * Renegotiates the compression and batching of a live link.
 *
 *     link.propose: epoch 4 | mode 1 | step 1
 *     link.confirm: epoch 4
 *     link.load:    CPU share in thousandths 2 | backlogged 1
 *
 * A proposal carries the next epoch. The receiver applies it and confirms; the proposer applies it
 * on the confirmation. Only the leader proposes, unless `negotiationEnabled` lets both. If two
 * proposals cross, the leader's wins. A proposal has no field for encryption or reliability, so it
 * cannot lower them.
 */
import { FrameError, readU16, readU32, writeU16, writeU32 } from "../frame/format.ts";
import { messageTypes } from "../frame/types.ts";
import { type NodeDescription, nodeTypes } from "../identity.ts";
import type { AdaptationMode, AdaptedProfile } from "../negotiation/mod.ts";
import { type AdaptationPlan, AdaptationPolicy, type Setting } from "./adaptation.ts";
import { needPayload } from "./control.ts";

const modes: readonly AdaptationMode[] = ["standard", "minimal"];
const windowMs = 250;
/** Queued output from which an end counts as backlogged. */
const backlogBytes = 256 * 1024;
/** A lower CPU share is not reported. */
const reportedShare = 0.02;
/** How long the peer's report counts. */
const reportMs = 3 * windowMs;
/** The shortest round trip is taken from the last one or two periods of this length. */
const baselineMs = 300_000;

/** Running totals of a link, and its send queue. */
export interface LinkLoad {
  /** Bytes sent and received, counted before compression. */
  readonly plainBytes: number;
  /** Time spent compressing and decompressing. */
  readonly cpuMs: number;
  readonly queuedBytes: number;
}

/** What a renegotiation needs from its link. */
export interface RenegotiationSetup {
  readonly plan: AdaptationPlan;
  /** True if this end wins ties. */
  readonly leads: boolean;
  /** True if both ends may propose. */
  readonly bothPropose: boolean;
  load(): LinkLoad;
  send(name: "link.propose" | "link.confirm" | "link.load", payload: Uint8Array): void;
  /** Puts a setting into effect. */
  apply(algorithm: string, adapted: AdaptedProfile): void;
}

/** Returns true if `self` leads: the more capable node type does, then the lower id. */
export function leads(self: NodeDescription, peer: NodeDescription): boolean {
  if (self.type === peer.type) return self.id < peer.id;
  return nodeTypes.indexOf(self.type) < nodeTypes.indexOf(peer.type);
}

/** One end of the renegotiation protocol. */
export class Renegotiation {
  readonly #setup: RenegotiationSetup;
  readonly #policy: AdaptationPolicy;
  #epoch = 0;
  #setting: Setting;
  /** Our proposal for the next epoch, until it is confirmed or loses a tie. */
  #pending: Setting | undefined;
  #windowStartMs: number;
  #before: LinkLoad;
  #report = { cpuShare: 0, backlogged: false, untilMs: -Infinity };
  #queueDelayMs = 0;
  #shortestMs = Infinity;
  #earlierShortestMs = Infinity;
  #baselineSinceMs: number;

  /** Applies the base mode as epoch 0. */
  constructor(setup: RenegotiationSetup, nowMs: number) {
    const { plan } = this.#setup = setup;
    this.#policy = new AdaptationPolicy(plan);
    this.#setting = { mode: plan.base, step: plan.ceiling[plan.base] };
    this.#windowStartMs = this.#baselineSinceMs = nowMs;
    this.#before = setup.load();
    this.#apply();
  }

  /** Records a measured round trip. */
  roundTrip(tookMs: number, nowMs: number): void {
    if (nowMs - this.#baselineSinceMs >= baselineMs) {
      this.#earlierShortestMs = this.#shortestMs;
      this.#shortestMs = Infinity;
      this.#baselineSinceMs = nowMs;
    }
    this.#shortestMs = Math.min(this.#shortestMs, tookMs);
    this.#queueDelayMs = tookMs - Math.min(this.#shortestMs, this.#earlierShortestMs);
  }

  /** Ends the measurement window if it is due, which may send a report or a proposal. */
  tick(nowMs: number): void {
    const durationMs = nowMs - this.#windowStartMs;
    if (durationMs < windowMs) return;
    const { leads, bothPropose } = this.#setup;
    const before = this.#before;
    const load = this.#before = this.#setup.load();
    this.#windowStartMs = nowMs;
    const cpuShare = Math.min(1, (load.cpuMs - before.cpuMs) / durationMs);
    const backlogged = load.queuedBytes >= backlogBytes;
    if ((!leads || bothPropose) && (backlogged || cpuShare >= reportedShare)) {
      const payload = Uint8Array.of(0, 0, backlogged ? 1 : 0);
      writeU16(payload, 0, Math.round(cpuShare * 1000));
      this.#setup.send("link.load", payload);
    }
    if (!leads && !bothPropose || this.#pending !== undefined) return;
    const report = nowMs < this.#report.untilMs ? this.#report : undefined;
    const next = this.#policy.observe(this.#setting, {
      durationMs,
      plainBytes: load.plainBytes - before.plainBytes,
      queueDelayMs: this.#queueDelayMs,
      backlogged: backlogged || report?.backlogged === true,
      cpuShare: cpuShare + (report?.cpuShare ?? 0),
    });
    if (next !== undefined) this.propose(next);
  }

  /** Proposes a setting, unless a proposal is in flight. */
  propose(setting: Setting): void {
    if (this.#pending !== undefined) return;
    this.#pending = setting;
    const payload = Uint8Array.of(0, 0, 0, 0, modes.indexOf(setting.mode), setting.step);
    writeU32(payload, 0, this.#epoch + 1);
    this.#setup.send("link.propose", payload);
  }

  /**
   * Handles a `link.propose`, `link.confirm` or `link.load` frame.
   * @throws {FrameError} if it is malformed or out of turn.
   */
  handle(type: number, payload: Uint8Array, nowMs: number): void {
    if (type === messageTypes["link.propose"]) return this.#handleProposal(payload);
    if (type === messageTypes["link.load"]) {
      needPayload("load", 3, payload.length);
      const cpuShare = Math.min(1, readU16(payload, 0) / 1000);
      this.#report = { cpuShare, backlogged: payload[2] === 1, untilMs: nowMs + reportMs };
      return;
    }
    needPayload("confirm", 4, payload.length);
    const epoch = readU32(payload, 0);
    if (this.#pending === undefined || epoch !== this.#epoch + 1) {
      throw new FrameError("peer", `a confirmation of epoch ${epoch}, which was not proposed`);
    }
    this.#advance(this.#pending);
  }

  #handleProposal(payload: Uint8Array): void {
    const { plan, leads, bothPropose } = this.#setup;
    needPayload("propose", 6, payload.length);
    if (leads && !bothPropose) {
      throw new FrameError("peer", "a proposal from the end that may not propose");
    }
    const epoch = readU32(payload, 0);
    if (epoch !== this.#epoch + 1) {
      throw new FrameError("peer", `a proposal for epoch ${epoch} in epoch ${this.#epoch}`);
    }
    const mode = modes[payload[4]!];
    const step = payload[5]!;
    if (mode !== plan.base && mode !== plan.fallback || step > plan.ceiling[mode]) {
      throw new FrameError("peer", "a proposal of settings that the profile does not allow");
    }
    if (this.#pending !== undefined && leads) return;
    this.#setup.send("link.confirm", payload.subarray(0, 4));
    this.#advance({ mode, step });
  }

  #advance(setting: Setting): void {
    this.#policy.changed(this.#setting, setting);
    this.#epoch++;
    this.#setting = setting;
    this.#pending = undefined;
    // The peer's report describes the previous setting.
    this.#report.untilMs = -Infinity;
    this.#apply();
  }

  #apply(): void {
    const { steps, rules } = this.#setup.plan;
    const { mode, step } = this.#setting;
    const { algorithm, level } = steps[step]!;
    const batchDelayMs = mode === "minimal" ? rules.batchDelayMs : 0;
    this.#setup.apply(algorithm, { mode, epoch: this.#epoch, compression: level, batchDelayMs });
  }
}
