/** Delivery on a client, which loads it when the first acknowledged message leaves or arrives. */
import {
  type ArrivedMessage,
  type Delivery,
  type Host,
  linkDown,
  type MessageVerdict,
  MycnetError,
  type Peers,
  type RetriedLetter,
  sequencedMessages,
  type WaitingMessages,
} from "../../../../core/mod.ts";
import { copyData } from "../../../shared/node/deferred_methods.ts";
import type { DeferredPart } from "../../../shared/node/deferred_part.ts";
import type { NodeDelivery } from "./delivery.ts";

/** The most that is kept of the frames that arrive during the load. Senders repeat the rest. */
const maxEarlyBytes = 16 * 1024 * 1024;
/** What a kept frame counts as, beside its payload. */
const frameOverheadBytes = 256;

/** Starts delivery for the first frame that needs it, and passes on the frames until disposed. */
function forwardEarlyFrames(
  host: Host,
  peers: Peers,
  part: DeferredPart<NodeDelivery>,
): Disposable {
  const registrations = new DisposableStack();
  let keptBytes = 0;
  const keep = (
    payload: Uint8Array,
    receive: (to: NodeDelivery, copy: Uint8Array) => void,
  ): void => {
    keptBytes += payload.length + frameOverheadBytes;
    if (keptBytes > maxEarlyBytes) return;
    const copy = copyData(payload);
    part.notify((it) => receive(it, copy));
  };
  registrations.use(
    peers.acks((link, payload) => keep(payload, (it, copy) => it.receiveNotices(link, copy))),
  );
  registrations.use(peers.handle(sequencedMessages, {
    message(link, fields, body, type) {
      const keptFields = copyData(fields);
      keep(body, (it, copy) => it.receiveMessage(link, keptFields, copy, type));
    },
  }));
  registrations.use(host.on(linkDown, ({ link }) => {
    if (part.hasWaitingCalls) part.notify((it) => it.linkDown(link));
  }));
  return registrations;
}

/** Stands in for delivery. Until that starts, there are no messages and no database. */
export class DeferredDelivery implements Delivery {
  readonly #part: DeferredPart<NodeDelivery>;
  readonly #early: Disposable;
  #receiver: ((message: ArrivedMessage) => MessageVerdict) | undefined;

  constructor(host: Host, peers: Peers, part: DeferredPart<NodeDelivery>) {
    this.#part = part;
    this.#early = forwardEarlyFrames(host, peers, part);
  }

  /** Hands the links' frames and the receiver to the delivery that `create` returns. */
  handOver(create: () => NodeDelivery): NodeDelivery {
    this.#early[Symbol.dispose]();
    const delivery = create();
    delivery.receive((message) => this.#receiver?.(message) ?? "busy");
    return delivery;
  }

  send(...message: Parameters<Delivery["send"]>): Promise<void> {
    const kept = this.#part.current === undefined ? copyData(message) : message;
    return this.#part.use((it) => it.send(...kept));
  }

  receive(receiver: (message: ArrivedMessage) => MessageVerdict): Disposable {
    if (this.#receiver !== undefined) {
      throw new MycnetError(
        "duplicate_handler",
        "a receiver for acknowledged messages is already registered",
      );
    }
    const registration = new DisposableStack();
    registration.defer(() => this.#receiver = undefined);
    this.#receiver = receiver;
    this.retryUnhandled();
    return registration;
  }

  retryUnhandled(): void {
    this.#part.current?.retryUnhandled();
  }

  waiting(): readonly WaitingMessages[] {
    return this.#part.current?.waiting() ?? [];
  }

  async delivered(limitMs: number): Promise<void> {
    await this.#part.flushed();
    await this.#part.current?.delivered(limitMs);
  }

  drop(node: string): Promise<number> {
    return this.#part.use((it) => it.drop(node));
  }

  deadLetters(limit: number): ReturnType<Delivery["deadLetters"]> {
    return this.#part.current?.deadLetters(limit) ?? { count: 0, letters: [] };
  }

  retryDead(ids?: readonly number[]): Promise<RetriedLetter[]> {
    return this.#part.use((it) => it.retryDead(ids));
  }

  deleteDead(ids?: readonly number[]): Promise<number> {
    return this.#part.use((it) => it.deleteDead(ids));
  }

  [Symbol.dispose](): void {
    this.#early[Symbol.dispose]();
  }
}
