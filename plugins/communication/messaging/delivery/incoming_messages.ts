/**
 * The receiving side of acknowledged delivery.
 *
 * A message belongs to the channel that was announced on its link. A message without an
 * announcement, or out of sequence, is refused. The sender retransmits only after a `dropped`
 * notice, so every drop is reported at once, or in the answer to the sender's next probe. Accepted
 * `high` messages go to the receiver at once, and `guaranteed` ones go one at a time
 * (guaranteed_channel.ts). Acknowledgements are sent once per event loop turn on the link that
 * carried the messages, with one sequence number for each channel that advanced.
 *
 * Memory is bounded. A volatile channel is two numbers, and beyond `maxSenders` the oldest senders
 * without a link are forgotten. Only guaranteed messages are buffered, within the limits in
 * guaranteed_channel.ts.
 */
import {
  type ArrivedMessage,
  codeOf,
  FairShareQuota,
  type Host,
  type MessageVerdict,
  type PeerLink,
  type Peers,
} from "../../../../core/mod.ts";
import {
  encodeNotices,
  lanes,
  maxNotices,
  type Notice,
  type NoticeKind,
  type ReceiveChannel,
  type SenderChannels,
  Senders,
} from "@mycnet/protocols/delivery";
import type { MessageFields, Priority } from "@mycnet/protocols/frame";
import type { Suspects } from "../../../shared/calls/suspects.ts";
import { type Counters, type DeliveryConfig, expiredMs } from "./config.ts";
import type { DeadLetters } from "./dead_letters.ts";
import { type DropKind, GuaranteedChannel } from "./guaranteed_channel.ts";
import type { DeliveryStore } from "./store.ts";

/**
 * The highest sequence number at which a channel may start, so that it can never overflow the wire
 * format.
 */
const maxFirst = 2 ** 52;

/** A silence that is longer than any on an idle, healthy link, in ms. */
const stallMs = 10_000;

/** Returns the lane index of a priority. */
export function laneIndex(priority: Priority | undefined): number {
  return priority === undefined ? 2 : lanes.indexOf(priority);
}

/** The limit on buffered guaranteed messages from all senders. */
const maxHeldBytes = 64 * 1024 * 1024;

interface IncomingMessagesSetup {
  readonly host: Host;
  readonly peers: Peers;
  readonly config: DeliveryConfig;
  readonly counters: Counters;
  readonly suspects: Suspects;
  /** Deduplication state for `high` messages. It survives plugin reloads. */
  readonly senders: Senders;
  /** Opens the database if necessary. Returns undefined if it is unavailable. */
  store(): DeliveryStore | undefined;
  /** Returns the dead-letter queue. Only valid while the database is open. */
  dead(): DeadLetters;
  /** Passes a message to its handler. */
  receive(message: ArrivedMessage): MessageVerdict;
}

/** The channels announced on one link, and the notices waiting to be sent on it. */
class IncomingLink {
  volatile: SenderChannels | undefined;
  readonly durable: (GuaranteedChannel | undefined)[] = new Array(4).fill(undefined);
  /** One bit for each channel to acknowledge: bits 0 to 3 are volatile, 4 to 7 durable. */
  dirty = 0;
  /**
   * One bit for each volatile channel that was announced on this link. `volatile` cannot tell,
   * because its channels outlive links and reloads.
   */
  announced = 0;
  /** One bit for each volatile channel that has dropped a message since its announcement. */
  dropped = 0;
  /**
   * For each channel, in the order of `dirty`: the sequence number after the last discarded message.
   * A message with that number was already on its way, so the same report covers it.
   */
  readonly discardedEnds: number[] = new Array(8).fill(-1);
  /**
   * For each volatile channel, the end of the messages that are on their last attempt. One that
   * finds no room is skipped. Dropping it would also use up the last attempt of those behind it.
   */
  readonly finalEnds: number[] = [0, 0, 0, 0];
  readonly said: Notice[] = [];
  scheduled = false;
  unableSaid = false;
}

/** The receiving side of one node. */
export class IncomingMessages implements Disposable {
  readonly #setup: IncomingMessagesSetup;
  readonly #senders: Senders;
  readonly #links = new Map<PeerLink, IncomingLink>();
  /** Four channels per sender. A sender that has neither a link nor messages is removed. */
  readonly #guaranteed = new Map<string, (GuaranteedChannel | undefined)[]>();
  readonly #held = new FairShareQuota(maxHeldBytes);
  #closed = false;

  constructor(setup: IncomingMessagesSetup) {
    this.#setup = setup;
    const { senders } = setup;
    senders.max = () => setup.config.maxSenders;
    senders.inUse = (id) => setup.peers.link(id) !== undefined;
    this.#senders = senders;
  }

  /** The number of guaranteed messages that are being handled or waiting. */
  get held(): number {
    let messages = 0;
    for (const byPriority of this.#guaranteed.values()) {
      for (const channel of byPriority) messages += channel?.size ?? 0;
    }
    return messages;
  }

  /** Returns the senders whose current message was first tried at or before `sinceMs`. */
  slow(sinceMs: number): string[] {
    return [...this.#guaranteed].filter(([, byPriority]) =>
      byPriority.some((channel) => (channel?.sinceMs ?? Infinity) <= sinceMs)
    ).map(([id]) => id);
  }

  /** Receives a message that has a sequence number. Never throws. */
  message(link: PeerLink, fields: MessageFields, body: Uint8Array, type: number): void {
    const state = this.#links.get(link);
    const index = laneIndex(fields.priority);
    if (state === undefined) {
      this.#setup.counters.refused++;
      return;
    }
    if (fields.durable === true) {
      this.#guaranteedMessage(state, link, index, fields, body, type);
      return;
    }
    const known = state.volatile;
    const channel = known === undefined || known.retired ? undefined : known.channels[index];
    if (channel === undefined || !this.#isNext(state, link, channel, index, fields.sequence!)) {
      if (channel === undefined) this.#setup.counters.refused++;
      return;
    }
    const sequence = fields.sequence!;
    if (this.#mayBeLate(link, fields)) {
      state.discardedEnds[index] = sequence + 1;
      return this.#reportDrop(link, state, index, "resend");
    }
    const verdict = this.#receiveHigh(link, fields, body, type);
    if (verdict === "busy" && sequence >= state.finalEnds[index]) {
      this.#setup.counters.refused++;
      state.discardedEnds[index] = sequence + 1;
      this.#reportDrop(link, state, index);
      return;
    }
    state.dropped &= ~(1 << index);
    channel.take();
    channel.finish();
    if (verdict !== "taken") this.#reportVerdict(link, state, index, sequence, verdict);
    else if (fields.fencingEpoch !== undefined) {
      this.#reportVerdict(link, state, index, sequence, "admitted");
    }
    this.#acknowledge(link, state, 1 << index);
  }

  /** Records which of a sender's `high` messages come for the last time. */
  finalAnnounced(link: PeerLink, { space, lane, sequence }: Notice): void {
    const state = this.#links.get(link);
    if (state !== undefined && space === "volatile") {
      state.finalEnds[lanes.indexOf(lane)] = sequence;
    }
  }

  /** Answers a sender that has waited long for an acknowledgement. */
  probed(link: PeerLink, notice: Notice): void {
    const index = lanes.indexOf(notice.lane);
    const state = this.#links.get(link);
    if (state === undefined || !isAnnounced(state, notice, index)) {
      // The announcement was lost, or a reload has discarded it. The messages went the same way.
      this.announced(link, notice);
      const opened = this.#links.get(link);
      if (opened !== undefined && isAnnounced(opened, notice, index)) {
        this.#reportDrop(link, opened, notice.space === "durable" ? 4 + index : index);
      } else this.#notify(link, { ...notice, kind: "dropped" });
    } else if (notice.space === "volatile") {
      const channel = state.volatile!.channels[index]!;
      channel.announced(Math.min(notice.sequence, maxFirst));
      this.#acknowledge(link, state, 1 << index);
      if ((state.dropped & 1 << index) !== 0) this.#reportDrop(link, state, index);
    } else {
      this.#acknowledge(link, state, 16 << index);
      state.durable[index]!.probed(link, Math.min(notice.sequence, maxFirst));
    }
  }

  /** Tells a sender that a name which was full has room again. */
  reportRoom(sender: string): void {
    const room = {
      kind: "room",
      space: "durable",
      lane: "normal",
      epoch: 0n,
      sequence: 0,
    } as const;
    this.#setup.peers.link(sender)?.ack(encodeNotices([room]));
  }

  /** Handles a sender's announcement of a channel's first sequence number. */
  announced(link: PeerLink, notice: Notice): void {
    const { id, generation } = link.peer;
    const { space, epoch, sequence } = notice;
    if (sequence > maxFirst) {
      this.#setup.counters.refused++;
      return;
    }
    const index = lanes.indexOf(notice.lane);
    let state = this.#links.get(link);
    if (state === undefined) this.#links.set(link, state = new IncomingLink());
    if (space === "volatile") {
      state.dropped &= ~(1 << index);
      state.finalEnds[index] = 0;
      const known = this.#senders.announced(id, generation, epoch, index, sequence);
      if (known !== state.volatile) state.announced = 0;
      state.announced |= 1 << index;
      state.volatile = known;
      if (state.volatile === undefined) this.#setup.counters.refused++;
      else this.#acknowledge(link, state, 1 << index);
      return;
    }
    const channel = this.#guaranteedChannel(id, generation, epoch, index, sequence);
    if (channel === undefined) {
      this.#unable(link, state, notice);
      return;
    }
    if (channel.generation > generation) {
      this.#setup.counters.refused++;
      return;
    }
    state.durable[index] = channel;
    channel.announced(link, sequence);
    this.#acknowledge(link, state, 16 << index);
  }

  linkDown(link: PeerLink): void {
    this.#links.delete(link);
    const { id } = link.peer;
    const absent = this.#setup.peers.link(id) === undefined;
    for (const channel of this.#guaranteed.get(id) ?? []) {
      channel?.linkDown(link);
      if (absent) channel?.letGo();
    }
    this.#forgetIdle(id);
  }

  /** Retries postponed guaranteed messages at once. */
  retry(): void {
    for (const byPriority of this.#guaranteed.values()) {
      for (const channel of byPriority) channel?.retry();
    }
  }

  /** Sends the pending notices and stops handling. */
  [Symbol.dispose](): void {
    for (const [link, state] of this.#links) this.#say(link, state);
    this.#closed = true;
    for (const byPriority of this.#guaranteed.values()) {
      for (const channel of byPriority) channel?.close();
    }
    this.#guaranteed.clear();
    this.#links.clear();
  }

  #receiveHigh(
    link: PeerLink,
    fields: MessageFields,
    body: Uint8Array,
    type: number,
  ): MessageVerdict | "expired" {
    if (fields.deadlineMs === expiredMs) return "expired";
    return this.#setup.receive({
      from: link.peer,
      type,
      fields,
      body,
      level: "high",
      redelivered: fields.redelivered === true,
      transaction: undefined,
    });
  }

  /**
   * Tells the sender what became of its `high` message. A promise is a fencing check. Its outcome
   * follows the acknowledgement, which is cumulative and would otherwise hold up later messages.
   */
  #reportVerdict(
    link: PeerLink,
    state: IncomingLink,
    index: number,
    sequence: number,
    verdict: NoticeKind | Promise<void>,
  ): void {
    const { epoch } = state.volatile!;
    const about = { space: "volatile", lane: lanes[index], epoch, sequence } as const;
    if (typeof verdict === "string") return this.#notify(link, { ...about, kind: verdict });
    const report = (kind: NoticeKind): void => this.#reportCheck(link, { ...about, kind });
    verdict.then(
      () => report("admitted"),
      (error) => report(codeOf(error) === "lease_lost" ? "stale" : "unable"),
    );
  }

  /** Sends the outcome of a fencing check, which may have outlasted the message's link. */
  #reportCheck(link: PeerLink, notice: Notice): void {
    const { peers } = this.#setup;
    const current = link.usable ? link : peers.link(link.peer.id) ?? link;
    current.ack(encodeNotices([notice]));
  }

  /**
   * True if a stalled link may have used up a message's `ttl`, or much of it. Only the sender can
   * tell, so it is asked to send the message again.
   */
  #mayBeLate(link: PeerLink, { deadlineMs }: MessageFields): boolean {
    if (deadlineMs === undefined || deadlineMs === expiredMs) return false;
    const silenceMs = link.catchingUp?.silenceMs ?? 0;
    return silenceMs >= Math.min(deadlineMs, stallMs);
  }

  /**
   * Asks the sender to retransmit from the next expected message on. Probes get the same answer
   * until it does, because the notice may be lost.
   * @param bit The channel's position in `IncomingLink.dirty`.
   */
  #reportDrop(link: PeerLink, state: IncomingLink, bit: number, kind: DropKind = "dropped"): void {
    if (bit >= 4) return state.durable[bit - 4]!.reportDrop(kind);
    const { epoch, channels } = state.volatile!;
    const sequence = channels[bit]!.expected;
    state.dropped |= 1 << bit;
    this.#notify(link, { kind, space: "volatile", lane: lanes[bit], epoch, sequence });
  }

  /** Sends a notice before the link's next acknowledgements. */
  #notify(link: PeerLink, notice: Notice): void {
    const state = this.#links.get(link);
    if (state === undefined) return;
    state.said.push(notice);
    if (state.said.length >= maxNotices - 8) this.#say(link, state);
    else this.#acknowledge(link, state, 0);
  }

  #guaranteedMessage(
    state: IncomingLink,
    link: PeerLink,
    index: number,
    fields: MessageFields,
    body: Uint8Array,
    type: number,
  ): void {
    const channel = state.durable[index];
    if (channel === undefined || channel.closed) {
      this.#setup.counters.refused++;
      return;
    }
    if (!this.#isNext(state, link, channel.window, 4 + index, fields.sequence!)) return;
    const mayBeLate = this.#mayBeLate(link, fields);
    if (!mayBeLate && channel.take(link.peer, type, fields, body)) return;
    if (!mayBeLate) this.#setup.counters.refused++;
    state.discardedEnds[4 + index] = fields.sequence! + 1;
    channel.reportDrop(mayBeLate ? "resend" : "dropped");
  }

  #isNext(
    state: IncomingLink,
    link: PeerLink,
    channel: ReceiveChannel,
    bit: number,
    sequence: number,
  ): boolean {
    const judgement = channel.judge(sequence);
    if (judgement === "next") return true;
    if (judgement === "gap") {
      this.#setup.counters.refused++;
      if (sequence !== state.discardedEnds[bit]) this.#reportDrop(link, state, bit);
      state.discardedEnds[bit] = sequence + 1;
    } else {
      this.#setup.counters.duplicates++;
      this.#acknowledge(link, state, 1 << bit);
    }
    return false;
  }

  #guaranteedChannel(
    id: string,
    generation: number,
    epoch: bigint,
    index: number,
    base: number,
  ): GuaranteedChannel | undefined {
    let byPriority = this.#guaranteed.get(id);
    const known = byPriority?.[index];
    if (known !== undefined && !known.closed) {
      if (known.generation > generation) return known;
      if (known.epoch === epoch) {
        known.generation = generation;
        return known;
      }
      known.close();
    }
    const store = this.#setup.store();
    if (store === undefined) return undefined;
    const { host, config, counters, suspects } = this.#setup;
    const handled = store.handled(id, index, epoch);
    const channel = new GuaranteedChannel({
      host,
      config,
      counters,
      store,
      suspects,
      held: this.#held,
      sender: id,
      index,
      epoch,
      dead: this.#setup.dead(),
      first: Math.max(base, handled?.next ?? 0),
      failures: handled !== undefined && handled.next >= base ? handled.failures : 0,
      receive: (message) => this.#setup.receive(message),
      notify: (link, kind, sequence) =>
        this.#notify(link, { kind, space: "durable", lane: lanes[index], epoch, sequence }),
      acknowledge: (link) => {
        const state = this.#links.get(link);
        if (state !== undefined) this.#acknowledge(link, state, 16 << index);
      },
      makeRoom: (bytes) => this.#makeRoom(id, bytes),
      idle: () => this.#forgetIdle(id),
    }, generation);
    if (byPriority === undefined) {
      this.#guaranteed.set(
        id,
        byPriority = new Array<GuaranteedChannel | undefined>(4).fill(undefined),
      );
    }
    byPriority[index] = channel;
    return channel;
  }

  /**
   * Drops the buffers of the largest sender, if it holds at least twice as much as sender `id`
   * would.
   */
  #makeRoom(id: string, bytes: number): void {
    const { greatest } = this.#held;
    if (greatest === undefined) return;
    if (this.#held.of(greatest) < 2 * (this.#held.of(id) + bytes)) return;
    for (const channel of this.#guaranteed.get(greatest) ?? []) channel?.letGo();
  }

  /** Removes the idle channels of a sender without a link. Their state is on disk. */
  #forgetIdle(id: string): void {
    const byPriority = this.#guaranteed.get(id);
    if (byPriority === undefined || this.#setup.peers.link(id) !== undefined) return;
    for (const channel of byPriority) if (channel !== undefined && !channel.idle) return;
    for (const channel of byPriority) channel?.close();
    this.#guaranteed.delete(id);
  }

  #unable(link: PeerLink, state: IncomingLink, { space, lane, epoch, sequence }: Notice): void {
    if (state.unableSaid) return;
    state.unableSaid = true;
    this.#notify(link, { kind: "unable", space, lane, epoch, sequence });
  }

  #acknowledge(link: PeerLink, state: IncomingLink, bits: number): void {
    state.dirty |= bits;
    if (state.scheduled) return;
    state.scheduled = true;
    queueMicrotask(() => this.#say(link, state));
  }

  /** Sends a link's pending notices and acknowledgements. */
  #say(link: PeerLink, state: IncomingLink): void {
    state.scheduled = false;
    if (this.#closed) return;
    const notices = state.said.splice(0);
    for (let index = 0; index < 4; index++) {
      const known = state.volatile;
      const channel = known?.channels[index];
      if ((state.dirty & 1 << index) !== 0 && channel !== undefined && !known!.retired) {
        notices.push(ack("volatile", index, known!.epoch, channel.done));
      }
      const durable = state.durable[index];
      if ((state.dirty & 16 << index) !== 0 && durable !== undefined && !durable.closed) {
        notices.push(ack("durable", index, durable.epoch, durable.acknowledged));
      }
    }
    state.dirty = 0;
    if (notices.length > 0) link.ack(encodeNotices(notices));
  }
}

/** True if the channel that a notice is about is open on the link. */
function isAnnounced(state: IncomingLink, { space, epoch }: Notice, index: number): boolean {
  if (space === "durable") {
    const channel = state.durable[index];
    return channel?.epoch === epoch && !channel.closed;
  }
  const known = state.volatile;
  return known?.epoch === epoch && !known.retired && (state.announced & 1 << index) !== 0;
}

function ack(space: Notice["space"], index: number, epoch: bigint, sequence: number): Notice {
  return { kind: "ack", space, lane: lanes[index], epoch, sequence };
}
