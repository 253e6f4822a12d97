/** The response stream and the upload of a served call. */
import {
  type AnySchema,
  type ByteRange,
  CallError,
  excessOf,
  type FileDescription,
  isMarker,
  parseValue,
  type Source,
  sourceOf,
} from "../../../../core/mod.ts";
import { badOutput } from "./call_failures.ts";
import {
  type IncomingCall,
  nothing,
  type ServedCallOwner,
  type ServerExchange,
} from "./incoming_call.ts";
import { checkedFile, fileForGateway } from "../file_description.ts";
import { ItemQueue, ParsedUpload } from "../items.ts";
import { decodeBody, encodeBody } from "../wire.ts";
import { Recheck } from "../../../shared/calls/recheck.ts";
import { selectRange } from "../../../shared/http/byte_range.ts";

/** How long a stream that is being closed may keep its slot. */
const closingMs = 100;
/** If a stream has no item after this long, the caller is told that it was accepted. */
const acceptMs = 100;
/** In a drain, an endless stream ends once it has had no item for this long, in ms. */
const quietMs = 20;

/** Moves items between a handler and its exchange. */
export class CallStreams {
  /** True if middleware may have changed the items of the handler's stream. */
  isWrapped = false;
  readonly #call: IncomingCall;
  readonly #owner: ServedCallOwner;
  readonly #exchange: ServerExchange;
  readonly #uploaded: ItemQueue<unknown> | undefined;
  #upload: ParsedUpload | undefined;
  /** The handler's stream, until it has ended. */
  #source: Source<unknown> | undefined;
  /** Set while sending waits for room. */
  #room: (() => void) | undefined;
  /** The number of items sent and received. */
  #items = 0;
  /** The handler's description of its bytes, until the stream has had its first item. */
  #file: FileDescription | "too late" | undefined;

  constructor(call: IncomingCall, owner: ServedCallOwner, exchange: ServerExchange) {
    this.#call = call;
    this.#owner = owner;
    this.#exchange = exchange;
    if (!call.method.uploads) return;
    this.#uploaded = new ItemQueue({
      consumed: (bytes) => {
        if (!call.over) exchange.grant(bytes);
      },
      abandoned: () => {},
    });
  }

  /** The uploaded items, for the handler. */
  get upload(): ParsedUpload {
    return this.#upload ??= new ParsedUpload(this.#uploaded!, this.#call.method.definition.upload!);
  }

  /** See `FileContext.describeFile`. */
  describeFile(file: FileDescription): ByteRange {
    if (this.#file === "too late") throw new TypeError("call describeFile before the first chunk");
    this.#file = checkedFile(file);
    const whole = { start: 0, end: this.#file.length ?? Infinity };
    return selectRange(this.#call.terms?.part ?? {}, this.#file) ?? whole;
  }

  /** Queues an uploaded item. */
  receive(body: Uint8Array): void {
    const uploaded = this.#uploaded;
    if (uploaded === undefined || this.#call.over) return;
    this.#items++;
    const excess = excessOf(body);
    if (excess !== undefined) {
      return uploaded.fail(new CallError("too_large", `an uploaded item ${excess}`));
    }
    try {
      uploaded.push(decodeBody(body), body.length);
    } catch {
      uploaded.fail(new CallError("invalid_argument", "an uploaded item is not valid MessagePack"));
    }
  }

  endUpload(): void {
    this.#uploaded?.end();
  }

  /** Ends the call at the next pause between its items. */
  endWhenQuiet(): void {
    if (this.#call.over) return;
    const items = this.#items;
    this.#owner.deadlines.add(quietMs, () => {
      if (this.#items === items && this.#room === undefined) this.#call.shutDown();
      else this.endWhenQuiet();
    });
  }

  /** Ends both directions. */
  abort(reason: CallError): void {
    this.wake();
    this.#uploaded?.fail(reason);
    this.#closeSource();
  }

  /** Sends the items of the handler's stream, and then the response. */
  async send(
    items: AsyncIterable<unknown>,
    schema: AnySchema,
    recheck: Recheck | undefined,
  ): Promise<void> {
    try {
      const source = this.#source = sourceOf(items);
      const quiet = this.#call.over ? undefined : this.#owner.deadlines.add(acceptMs, () => {
        if (!this.#call.over) this.#exchange.accept?.();
      });
      while (!this.#call.over) {
        const { done, value } = await source.next();
        quiet?.cancel();
        this.#items++;
        if (this.#call.over) return;
        if (this.#file !== "too late") this.#sendFileDescription();
        if (done) {
          this.#source = undefined;
          return this.#call.respond(nothing);
        }
        let parsed = parseValue(schema, value);
        if (parsed instanceof Promise) parsed = await parsed;
        if (recheck?.paused) await recheck.paused;
        if (this.#call.over || recheck?.hasRefused) return;
        if (parsed.issues !== undefined) {
          this.#call.fail(badOutput(this.#call, "stream", parsed.issues));
          return this.#closeSource();
        }
        // The schema of a session's stream drops the feed, which holds only for the handler's items.
        const keepsFeed = this.#call.method.isSession && !this.isWrapped && isMarker(value);
        const item = keepsFeed ? value : parsed.value;
        if (!this.#exchange.item(encodeBody(item, "item"), true)) await this.#writable();
      }
      // The caller may have left before the stream existed, in which case it has not been closed
      // yet.
      this.#closeSource();
    } catch (error) {
      this.#call.threw(error);
      this.#closeSource();
    }
  }

  #sendFileDescription(): void {
    const { terms } = this.#call;
    const file = this.#file as FileDescription | undefined;
    this.#file = "too late";
    if (file && terms?.wantsFile) {
      this.#exchange.item(encodeBody(fileForGateway(file, terms), "file"));
    }
  }

  /** Closes the handler's stream, and then releases the call. */
  #closeSource(): void {
    const source = this.#source;
    if (source === undefined) return;
    this.#source = undefined;
    const late = this.#call.hasFreedSlot
      ? undefined
      : this.#owner.deadlines.add(closingMs, () => this.#call.freeSlot());
    source.close().then(() => {
      late?.cancel();
      this.#call.finish();
    });
  }

  #writable(): Promise<void> {
    return new Promise((resolve) => this.#room = resolve);
  }

  /** Resumes sending, because the exchange has room. */
  wake(): void {
    const room = this.#room;
    this.#room = undefined;
    room?.();
  }
}
