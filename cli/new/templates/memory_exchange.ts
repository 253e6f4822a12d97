/**
 * Sends the pages of replicated memory as ordinary service calls, one at a time.
 *
 * The receiver collects the parts of a checkpoint, and applies them together. Empty calls serve as
 * heartbeats, so that each end notices when the other is gone.
 */
import {
  type ChannelStatus,
  definePlugin,
  defineService,
  type Host,
  type MemoryExchange,
  memoryExchange,
  MycnetError,
  type PageChannel,
  type PageTarget,
  type Plugin,
  services,
} from "@mycnet/runtime/plugin";
import { Buffer } from "node:buffer";
import { z } from "zod";

const pageBytes = 4096;
const partBytes = 64 * pageBytes;
const maxLagBytes = 128 << 20;
const maxAttachmentBytes = 256 << 20;

const message = z.object({
  /** The next bytes of an update: its pages, and then its attachment. */
  part: z.custom<Uint8Array>((it) => it instanceof Uint8Array).optional(),
  /** The numbers of the pages in `part`. */
  pages: z.array(z.int().min(0)).max(partBytes / pageBytes).optional(),
  /** Applies the update: as this checkpoint, or as a piece of the first copy. */
  apply: z.union([z.int(), z.literal("fill")]).optional(),
  close: z.boolean().optional(),
});
type Message = z.output<typeof message>;

const service = defineService("example", {
  version: 1,
  // The result is false if the receiver does not accept the channel.
  methods: { send: { input: message.extend({ channel: z.string() }), output: z.boolean() } },
});

class Sender implements PageChannel {
  readonly #call: (message: Message) => Promise<boolean>;
  readonly #ended = new AbortController();
  readonly #heartbeat: Disposable;
  readonly #status = { lagBytes: 0, filled: 0, pageBytes: 0, wireBytes: 0, ways: [] };
  #lastUpdate: Promise<void> = Promise.resolve();
  readonly signal: AbortSignal = this.#ended.signal;

  constructor(host: Host, timeoutMs: number, call: (message: Message) => Promise<boolean>) {
    this.#call = call;
    this.#heartbeat = host.every(timeoutMs / 5, () => this.#send({}).catch(() => {}));
  }

  get full(): boolean {
    return this.#status.lagBytes >= maxLagBytes;
  }

  async fill(memory: Uint8Array): Promise<void> {
    for (let at = 0; at < memory.length; at += partBytes) {
      const length = Math.min(partBytes, memory.length - at) / pageBytes;
      await this.checkpoint("fill", memory, Array.from({ length }, (_, i) => at / pageBytes + i));
      this.#status.filled = Math.min(1, (at + partBytes) / memory.length);
    }
  }

  checkpoint(
    apply: number | "fill",
    memory: Uint8Array,
    pages: readonly number[],
    attachment: Uint8Array = new Uint8Array(),
  ): Promise<void> {
    // Copied now, because the program goes on writing as soon as this returns.
    const views = pages.map((it) => memory.subarray(it * pageBytes, (it + 1) * pageBytes));
    const [bytes, numbers] = [Buffer.concat([...views, attachment]), [...pages]];
    this.#status.lagBytes += bytes.length;
    return this.#lastUpdate = this.#lastUpdate.then(async () => {
      for (let at = 0; at < bytes.length; at += partBytes) {
        const pages = numbers.splice(0, partBytes / pageBytes);
        await this.#send({ part: bytes.subarray(at, at + partBytes), pages });
      }
      await this.#send({ apply });
      this.#status.lagBytes -= bytes.length;
      this.#status.wireBytes = this.#status.pageBytes += bytes.length;
    });
  }

  status(): ChannelStatus {
    return { ...this.#status };
  }

  [Symbol.dispose](): void {
    if (!this.signal.aborted) this.#call({ close: true }).catch(() => {});
    this.#end(new MycnetError("closed", "the channel was closed"));
  }

  async #send(message: Message): Promise<void> {
    this.signal.throwIfAborted();
    await this.#call(message).then(
      (ok) => ok || this.#end(new MycnetError("refused", "the backup has ended the channel")),
      (cause) => this.#end(new MycnetError("no_connections_remaining", cause.message, { cause })),
    );
    this.signal.throwIfAborted();
  }

  #end(reason: MycnetError): void {
    this.#heartbeat[Symbol.dispose]();
    this.#ended.abort(reason);
  }
}

/** Returns a function that applies a channel's messages to its target. It throws to end it. */
function applierOf(target: PageTarget): (message: Message) => void {
  const [parts, numbers]: [Uint8Array[], number[]] = [[], []];
  const maxParts = 1 + (target.bytes.length + maxAttachmentBytes) / partBytes;
  return ({ part, pages = [], apply, close }) => {
    if (close) throw new Error("the sender has closed the channel");
    if (part !== undefined) {
      const fits = parts.length < maxParts && part.length <= partBytes &&
        pages.every((it) => it * pageBytes < target.bytes.length);
      if (!fits) throw new Error("the update does not fit the memory");
      parts.push(part);
      numbers.push(...pages);
    }
    if (apply === undefined) return;
    const bytes = Buffer.concat(parts.splice(0));
    let at = 0;
    for (const page of numbers.splice(0)) {
      target.bytes.set(bytes.subarray(at, at += pageBytes), page * pageBytes);
    }
    if (apply !== "fill") target.applied(apply, new Uint8Array(bytes.subarray(at)));
  };
}

const plugin: Plugin<MemoryExchange> = definePlugin({
  name: "example",
  summary: "Sends memory pages as service calls.",
  provides: memoryExchange,
  needs: { services },
  config: z.strictObject({
    timeoutMs: z.int().min(100).default(5000).describe("The silence that ends a channel."),
  }),
  setup({ config: { timeoutMs }, needs: { services }, host, own }): MemoryExchange {
    const senders = new Set<Sender>();
    /** By the sender's certified id and the channel's, so that no other node can write. */
    const receivers = new Map<string, Disposable & { receive(message: Message): boolean }>();
    const { send } = services.client(service);
    own(services.serve(service, {
      send: (it, { caller }) => receivers.get(`${caller.id}/${it.channel}`)?.receive(it) ?? false,
    }));
    own(new DisposableStack()).defer(() => {
      for (const it of [...senders, ...receivers.values()]) it[Symbol.dispose]();
    });
    return {
      async connect(node, channel, signal) {
        const options = { node, timeout: timeoutMs };
        const isAccepted = await send({ channel }, { ...options, signal }).catch((cause) => {
          signal.throwIfAborted();
          throw new MycnetError("no_connections_available", cause.message, { cause });
        });
        if (!isAccepted) throw new MycnetError("refused", `${node} does not accept the channel`);
        const sender = new Sender(host, timeoutMs, (it) => send({ ...it, channel }, options));
        senders.add(sender);
        sender.signal.addEventListener("abort", () => senders.delete(sender));
        return sender;
      },

      accept(node, channel, target) {
        const [key, apply] = [`${node}/${channel}`, applierOf(target)];
        const lose = (reason: string): void => (receiver[Symbol.dispose](), target.lost(reason));
        const watch = () => host.after(timeoutMs, () => lose(`${node} is silent`));
        let silence = watch();
        const receiver = {
          receive(message: Message): boolean {
            silence[Symbol.dispose]();
            silence = watch();
            try {
              apply(message);
              return true;
            } catch (error) {
              lose(String(error));
              return false;
            }
          },
          [Symbol.dispose](): void {
            silence[Symbol.dispose]();
            if (receivers.get(key) === receiver) receivers.delete(key);
          },
        };
        receivers.set(key, receiver);
        return receiver;
      },
    };
  },
});
export default plugin;
