/**
 * Live lists: the values that plugins provide and contribute, by capability or slot.
 *
 * When a value is added, each subscription runs its `attach` and keeps the disposable that it
 * returns. When a value is removed, it first leaves the list, and `remove` resolves once every
 * subscription has detached it. A provider therefore stops only after its consumers have released
 * it. Disposing of a subscription detaches all its values and waits for detaches in progress.
 *
 * An error in `attach` is the consumer's fault. It is logged, and the value counts as not attached.
 */
import { textOf } from "@mycnet/protocols/text";
import type { LiveEntry, LiveList } from "./plugin.ts";
import { type Disposer, disposerOf } from "./callback.ts";

/** Called when an `attach` throws. Must not throw. */
export type AttachFailed = (error: unknown, consumer: string, contributor: string) => void;

type Attach = (value: unknown, plugin: string) => Disposable | AsyncDisposable | void;

/** The values of one capability or slot. */
export class ContributionList {
  #entries: readonly LiveEntry<unknown>[] = [];
  #subscriptions: readonly Subscription[] = [];
  readonly #attachFailed: AttachFailed;

  constructor(attachFailed: AttachFailed) {
    this.#attachFailed = attachFailed;
  }

  /**
   * Adds a value and attaches it to every subscription. The returned function removes it, and
   * rejects if detaching fails.
   */
  add(plugin: string, value: unknown): () => Promise<void> {
    const entry: LiveEntry<unknown> = { plugin, value };
    this.#entries = [...this.#entries, entry];
    for (const subscription of this.#subscriptions) {
      // An earlier `attach` may have removed the value.
      if (this.#entries.includes(entry)) subscription.attach(entry);
    }
    let removal: Promise<void> | undefined;
    return () => removal ??= this.#remove(entry);
  }

  /**
   * Returns a consumer's view of the list.
   * @param opened is called for each new subscription, and returns a callback for its end.
   */
  view(consumer: string, opened: (subscription: AsyncDisposable) => () => void): LiveList<unknown> {
    const entries = () => this.#entries;
    return {
      get size() {
        return entries().length;
      },
      entries,
      *[Symbol.iterator]() {
        for (const { value } of entries()) yield value;
      },
      each: (attach) => {
        const subscription = new Subscription(attach, consumer, this.#attachFailed, () => {
          this.#subscriptions = this.#subscriptions.filter((other) => other !== subscription);
          closed();
        });
        const closed = opened(subscription); // Throws if the consumer has stopped.
        this.#subscriptions = [...this.#subscriptions, subscription];
        for (const entry of this.#entries) {
          if (this.#entries.includes(entry)) subscription.attach(entry);
        }
        return subscription;
      },
    };
  }

  async #remove(entry: LiveEntry<unknown>): Promise<void> {
    this.#entries = this.#entries.filter((other) => other !== entry);
    await settleAll(this.#subscriptions.map((subscription) => subscription.detach(entry)));
  }
}

/** The subscription that one call of `each` creates. */
class Subscription implements AsyncDisposable {
  readonly #attach: Attach;
  readonly #consumer: string;
  readonly #failed: AttachFailed;
  readonly #ended: () => void;
  readonly #attached = new Map<LiveEntry<unknown>, Disposer | undefined>();
  readonly #undoing = new Set<Promise<void>>();
  #disposal: Promise<void> | undefined;

  constructor(attach: Attach, consumer: string, failed: AttachFailed, ended: () => void) {
    this.#attach = attach;
    this.#consumer = consumer;
    this.#failed = failed;
    this.#ended = ended;
  }

  attach(entry: LiveEntry<unknown>): void {
    if (this.#disposal !== undefined || this.#attached.has(entry)) return;
    this.#attached.set(entry, undefined); // Set first, because `attach` may re-enter.
    try {
      const undo = disposerOf(this.#attach(entry.value, entry.plugin));
      // `attach` may have disposed of the subscription or removed the value.
      if (this.#attached.has(entry)) this.#attached.set(entry, undo);
      else if (undo !== undefined) this.#track(undo).catch((error) => this.#report(error, entry));
    } catch (error) {
      this.#attached.delete(entry);
      this.#report(error, entry);
    }
  }

  async detach(entry: LiveEntry<unknown>): Promise<void> {
    const undo = this.#attached.get(entry);
    this.#attached.delete(entry);
    if (undo === undefined) return;
    try {
      await this.#track(undo);
    } catch (error) {
      throw new Error(`"${this.#consumer}" failed to detach: ${textOf(error)}`, {
        cause: error,
      });
    }
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.#disposal ??= this.#dispose();
  }

  async #dispose(): Promise<void> {
    await Promise.resolve(); // Let `#disposal` be assigned first.
    const undoing = [...this.#undoing]; // Their errors go to the callers that started them.
    const results = [...this.#attached.keys()].reverse().map((entry) => this.detach(entry));
    await Promise.allSettled([...undoing, ...results]);
    this.#ended();
    await settleAll(results);
  }

  /** Runs a disposer, and tracks it until it finishes. */
  #track(undo: Disposer): Promise<void> {
    const running = (async () => await undo())();
    this.#undoing.add(running);
    const done = () => void this.#undoing.delete(running);
    running.then(done, done);
    return running;
  }

  #report(error: unknown, entry: LiveEntry<unknown>): void {
    this.#failed(error, this.#consumer, entry.plugin);
  }
}

/** Awaits all promises, then throws the only error or an AggregateError of several. */
async function settleAll(work: readonly Promise<void>[]): Promise<void> {
  const results = await Promise.allSettled(work);
  const errors = results.filter((it) => it.status === "rejected").map((it) => it.reason);
  if (errors.length === 1) throw errors[0];
  if (errors.length > 1) throw new AggregateError(errors, errors.map(textOf).join("; "));
}
