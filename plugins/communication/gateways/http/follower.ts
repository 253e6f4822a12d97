/** One client's subscription to a session: the events that it has yet to read. */
import {
  CallError,
  codeOf,
  gapBetween,
  type Host,
  inCleanContext,
  type Timer,
} from "../../../../core/mod.ts";
import type { StreamRequest } from "./response_stream.ts";
import { StreamItem, type StreamItems } from "./stream_item.ts";
import { isRefusalCode, Recheck } from "../../../shared/calls/recheck.ts";

/** The source of a follower's events. */
export interface FollowedFeed {
  /** The follower has read an event. */
  consumed(follower: Follower): void;
  /** The follower wants no more events. */
  remove(follower: Follower): void;
}

/** What an item takes in memory besides its text, roughly, in bytes. */
const itemOverhead = 64;

/** A queue between a feed and one client. The feed bounds it (feeds.ts). */
export class Follower implements StreamItems {
  readonly request: StreamRequest;
  /** Resolves once the session's owner has admitted the client, or middleware has answered. */
  readonly admitted: Promise<void>;
  feed: FollowedFeed | undefined;
  /** The sequence number of the last event that it was given, or of its start. */
  position: number | undefined;
  /** The size of its unread events. */
  unreadBytes = 0;
  /** How often in a row it has failed to subscribe again. */
  failedResumes = 0;
  /** Asks the owner's `authorize` again. See `recheckable` of `Services.stream`. */
  check: ((after: number) => Promise<void> | undefined) | undefined;
  readonly #admission = Promise.withResolvers<void>();
  readonly #host: Host;
  readonly #deadlineMs: number | undefined;
  #queue: StreamItem[] = [];
  #end: { readonly error?: unknown } | undefined;
  #reader: PromiseWithResolvers<StreamItem | undefined> | undefined;
  #timeout: Timer | undefined;
  #recheck: Recheck | undefined;

  constructor(host: Host, request: StreamRequest) {
    const { signal, timeout } = request.options;
    this.request = request;
    this.admitted = this.#admission.promise;
    this.#host = host;
    this.#deadlineMs = timeout && host.now() + timeout;
    if (signal?.aborted) this.#abort(signal.reason);
    else signal?.addEventListener("abort", () => this.#abort(signal.reason), { once: true });
  }

  /** True once it takes no more events. */
  get hasEnded(): boolean {
    return this.#end !== undefined;
  }

  /** Notes that an owner has admitted it. Only the first one's position goes to the client. */
  start(position: number): void {
    this.failedResumes = 0;
    if (!this.hasEnded) this.#restartRechecks();
    const gap = gapBetween(this.position ?? this.request.lastEventId, position);
    if (gap !== undefined) return this.end(gap);
    if (this.position !== undefined) return;
    this.#enqueue(new StreamItem("position", position, position));
    if (this.#deadlineMs === undefined) return;
    // A feed has no timeout, since it may outlive the client that opened it.
    this.#timeout = this.#host.after(Math.max(0, this.#deadlineMs - this.#host.now()), () => {
      const { service, method } = this.request;
      const message = `${service}/${method}: no event within the timeout`;
      this.end(new CallError("deadline_exceeded", message, { mayHaveRun: true }));
    });
  }

  /** Adds an event. */
  push(item: StreamItem): void {
    this.#stopTimeout();
    // Middleware that filters events may have dropped the owner's first item, the position.
    if (this.#recheck === undefined) this.#restartRechecks();
    try {
      this.#enqueue(item);
    } catch (error) {
      this.end(error); // It has no JSON form.
    }
  }

  /** Ends the stream after the unread events, with an error if one is given. */
  end(error?: unknown): void {
    if (this.#end !== undefined) return;
    this.#end = { error };
    this.#stopTimeout();
    this.feed?.remove(this);
    for (const waiting of [this.#admission, this.#reader]) {
      if (error === undefined) waiting?.resolve(undefined);
      else waiting?.reject(error);
    }
    this.#reader = undefined;
  }

  next(): Promise<StreamItem | undefined> {
    const paused = this.#queue.length > 0 && this.#recheck?.paused;
    if (paused) return paused.then(() => this.next());
    const item = this.#queue.shift();
    if (item !== undefined) {
      this.unreadBytes -= this.#sizeOf(item);
      this.feed?.consumed(this);
      return Promise.resolve(item);
    }
    if (this.#end?.error !== undefined) return Promise.reject(this.#end.error);
    if (this.#end !== undefined) return Promise.resolve(undefined);
    this.#reader = Promise.withResolvers();
    return this.#reader.promise;
  }

  close(): void {
    this.#queue = [];
    this.#recheck?.[Symbol.dispose]();
    this.end();
  }

  /** They outlast the feed, since unread events are delivered after its end. */
  #restartRechecks(): void {
    const limitMs = this.request.options.authorization?.recheckMs;
    if (limitMs === undefined) return;
    this.#recheck?.[Symbol.dispose]();
    // The checks belong to no request's trace.
    this.#recheck = inCleanContext(() =>
      new Recheck(this.#host, limitMs, {
        check: () => this.check?.(this.position!),
        isRefusal: (error) => isRefusalCode(codeOf(error)),
        refuse: (error) => this.#abort(error),
      })
    );
  }

  #enqueue(item: StreamItem): void {
    const size = this.#sizeOf(item);
    if (this.position === undefined) this.#admission.resolve();
    this.position = item.sequence ?? this.position;
    const reader = this.#reader;
    this.#reader = undefined;
    if (reader !== undefined && !this.#recheck?.paused) return reader.resolve(item);
    this.#queue.push(item);
    this.unreadBytes += size;
    reader?.resolve(this.next());
  }

  #sizeOf(item: StreamItem): number {
    return item.text(this.request.encoding).length + itemOverhead;
  }

  /** A client that has lost access gets none of its unread events, and no regular end. */
  #abort(error: unknown): void {
    this.#queue = [];
    this.#recheck?.[Symbol.dispose]();
    this.end(error);
    this.#end = { error };
  }

  #stopTimeout(): void {
    this.#timeout?.[Symbol.dispose]();
    this.#timeout = undefined;
  }
}
