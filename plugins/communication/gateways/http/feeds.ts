/**
 * Receives a session's events once, however many of the gateway's clients follow it.
 *
 * A feed is one `subscribe` call. Each client starts with a feed of its own, so it passes the
 * owner's `authorize` and both nodes' middleware under its own identity. If nothing has wrapped the
 * stream, the owner names it with an id. The first feed with an id is the shared one. Any other
 * hands its client over as soon as it is not behind that one, and ends. A client that is ahead skips
 * the events that it has, so there is neither a gap nor a duplicate.
 *
 * The shared feed stays when the client that opened it leaves: nothing in it depends on that client.
 * It is never sent again under that client's name. When the session moves to another owner, the feed
 * ends, and each of its clients subscribes again under its own identity.
 *
 * A feed is read as fast as its fastest client reads. A client that falls far behind gets a feed of
 * its own again, where the link's flow control and the owner's limit on lag apply to it alone.
 */
import {
  backoffMs,
  codeOf,
  hasTrait,
  type Host,
  inCleanContext,
  isFeedInterrupted,
  partsOf,
  type Services,
} from "../../../../core/mod.ts";
import { type FollowedFeed, Follower } from "./follower.ts";
import type { StreamRequest } from "./response_stream.ts";
import { StreamItem, type StreamItems } from "./stream_item.ts";
import { isUndecided } from "../../../shared/calls/recheck.ts";

/** A feed pauses while each of its followers has this much unread, in bytes. */
const pauseBytes = 256 * 1024;
/**
 * A follower with this much unread leaves a feed that others keep going, in bytes.
 *
 * The feed may itself be behind the events that the owner retains, and then the follower cannot
 * subscribe again. So it stays until it would have failed alone: an owner queues 4 MiB for a
 * subscriber. The rest allows for the link's window, and for JSON being longer.
 */
const detachBytes = 8 * 1024 * 1024;
/** The shortest pause before a follower that found no owner subscribes again, in ms. */
const retryMs = 200;
/** The pauses after other failures, which may last as long as the outage of a database. */
const failureBackoff = { initial: 2 * retryMs, cap: 15_000, least: 0.5 };
/** The errors of an owner that could not decide whether to admit a client. */
const failureCodes: readonly unknown[] = ["internal", "rate_limited", "no_quorum", "lock_held"];

/** What the feeds of one gateway have in common. */
interface FeedContext {
  readonly host: Host;
  readonly services: Services;
  /** The shared feeds, by the owner's id. Each has a follower, so the limit on calls bounds them. */
  readonly shared: Map<string, Feed>;
}

/** The subscriptions of one gateway. */
export class Feeds {
  readonly #context: FeedContext;

  constructor(host: Host, services: Services) {
    this.#context = { host, services, shared: new Map() };
  }

  /** Subscribes for a client. Resolves once it is admitted. */
  async follow(request: StreamRequest): Promise<StreamItems> {
    const follower = new Follower(this.#context.host, request);
    subscribe(this.#context, follower);
    await follower.admitted;
    return follower;
  }
}

/** Gives a follower a feed of its own, which starts after the last event that it has. */
function subscribe(context: FeedContext, follower: Follower): void {
  if (!follower.hasEnded) void new Feed(context, follower).run(follower);
}

/** Like {@linkcode subscribe}, from the async context of another client's request. */
function resubscribe(context: FeedContext, follower: Follower): void {
  inCleanContext(() => subscribe(context, follower));
}

class Feed implements FollowedFeed {
  readonly #context: FeedContext;
  readonly #followers = new Set<Follower>();
  readonly #abort = new AbortController();
  #items: AsyncIterator<unknown> | undefined;
  /** Set if the feed may be shared. */
  #id: string | undefined;
  /** The sequence number of the last event, or of the start. Set once an owner has accepted it. */
  #position: number | undefined;
  /** Set while it is paused. */
  #resume: (() => void) | undefined;

  constructor(context: FeedContext, first: Follower) {
    this.#context = context;
    this.#add(first);
  }

  /** Subscribes under the identity of its first follower, and reads to the end. Never rejects. */
  async run(first: Follower): Promise<void> {
    const isResuming = first.position !== undefined;
    try {
      const items = this.#items = this.#open(first);
      while (this.#followers.size > 0) {
        const { done, value } = await items.next();
        if (done) break;
        const hasRoom = this.#deliver(value);
        if (!hasRoom) await new Promise<void>((resolve) => this.#resume = resolve);
        this.#share();
      }
      for (const follower of this.#followers) follower.end();
    } catch (error) {
      await this.#failed(error, this.#retryPauseMs(error, first, isResuming));
    }
  }

  consumed(follower: Follower): void {
    if (follower.unreadBytes < pauseBytes) this.#wake();
  }

  remove(follower: Follower): void {
    this.#followers.delete(follower);
    follower.feed = undefined;
    if (this.#followers.size > 0) return;
    this.#withdraw();
    this.#items?.return?.().catch(() => {});
    this.#abort.abort();
    this.#wake();
  }

  #open(first: Follower): AsyncIterator<unknown> {
    const { position, request: { service, method, input, options } } = first;
    const isResuming = position !== undefined;
    return this.#context.services.stream(
      service,
      method,
      isResuming ? { after: position } : input,
      {
        ...options,
        timeout: isResuming ? undefined : options.timeout,
        signal: this.#abort.signal,
        shareable: (id) => this.#id = id,
        recheckable: (check) => first.check = check,
        subscribed: (after) => {
          this.#position = after;
          first.start(after);
          // Not at once: sharing may end the call, which is in the middle of reading an item.
          queueMicrotask(() => this.#share());
        },
      },
    )[Symbol.asyncIterator]();
  }

  #add(follower: Follower): void {
    this.#followers.add(follower);
    follower.feed = this;
    this.#wake();
  }

  /** Gives an event to the followers. Returns false if the feed should pause. */
  #deliver(event: unknown): boolean {
    // Middleware may have replaced the event.
    const given = (event as { sequence?: unknown } | null | undefined)?.sequence;
    const sequence = Number.isSafeInteger(given) ? given as number : undefined;
    const item = new StreamItem("item", event, sequence);
    this.#position = sequence ?? this.#position;
    let hasRoom = false;
    for (const follower of this.#followers) {
      const isKnown = this.#id !== undefined && sequence! <= follower.position!;
      if (!isKnown) follower.push(item);
      if (follower.unreadBytes < pauseBytes) hasRoom = true;
      else if (follower.unreadBytes >= detachBytes && this.#followers.size > 1) {
        this.remove(follower);
        resubscribe(this.#context, follower);
      }
    }
    return hasRoom || this.#followers.size === 0;
  }

  /** Becomes the shared feed, or hands its follower over to that. */
  #share(): void {
    if (this.#id === undefined || this.#followers.size === 0) return;
    const shared = this.#context.shared.getOrInsert(this.#id, this);
    if (shared === this || this.#position! < shared.#position!) return;
    for (const follower of this.#followers) {
      // A slow follower would soon have to leave again.
      if (follower.unreadBytes >= pauseBytes) continue;
      this.remove(follower);
      shared.#add(follower);
    }
  }

  #withdraw(): void {
    const { shared } = this.#context;
    if (this.#id !== undefined && shared.get(this.#id) === this) shared.delete(this.#id);
  }

  /**
   * Returns the pause before a failed resume is tried again, or undefined for any other error. A
   * subscription that was admitted once waits for the next owner's decision as long as that takes.
   */
  #retryPauseMs(error: unknown, first: Follower, isResuming: boolean): number | undefined {
    if (first.position === undefined) return undefined;
    const code = isResuming && this.#position === undefined ? codeOf(error) : undefined;
    const random = this.#context.host.random();
    // A feed that is not shared resumes within its call, so `authorize` can fail it at any time.
    if (isUndecided(error) || failureCodes.includes(code)) {
      first.failedResumes++;
      return backoffMs(failureBackoff, first.failedResumes - 1, random);
    }
    return hasTrait({ code }, "transient") ? retryMs * (1 + random) : undefined;
  }

  async #failed(error: unknown, pauseMs: number | undefined): Promise<void> {
    const { host } = this.#context;
    this.#withdraw();
    if (pauseMs !== undefined) await host.sleep(pauseMs, this.#abort.signal).catch(() => {});
    const goesOn = pauseMs !== undefined || isFeedInterrupted(partsOf(error, "details").details);
    for (const follower of this.#followers) {
      this.remove(follower);
      // One that is ahead may have joined after the feed had failed, as by lagging behind.
      const isAhead = this.#id !== undefined && follower.position! > this.#position!;
      if (goesOn || isAhead) resubscribe(this.#context, follower);
      else follower.end(error);
    }
  }

  #wake(): void {
    this.#resume?.();
    this.#resume = undefined;
  }
}
