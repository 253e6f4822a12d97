/** What the plugin provides: it checks and encodes values, and keeps them in order through a reload. */
import { encodeShared } from "@mycnet/protocols/codec";
import {
  bindMethods,
  copyOf,
  encodingErrorCode,
  formatIssues,
  type Host,
  invalidOption,
  MycnetError,
  option,
  type OptionRules,
  orAborted,
  parseValue,
  textOf,
  type TopicDefinition,
  topicFilter,
  topicSubject,
  type TopicSubscribeOptions,
  type TopicSubscriber,
  validateOptions,
} from "../../../core/mod.ts";
import type { DeferredPart } from "../../shared/node/deferred_part.ts";
import { guardOwner } from "../../shared/node/owner_guard.ts";
import type { TopicNode } from "./topic_node.ts";

type Validation = ReturnType<typeof parseValue>;

/** The most values that wait for a reload, for the plugin's code or for an asynchronous schema. */
const maxWaiting = 65_536;
const done: Promise<void> = Promise.resolve();

const subscribeRules: OptionRules<TopicSubscribeOptions> = {
  backlog: {
    expected: "a whole number of at least 1",
    accepts: (it) => Number.isSafeInteger(it) && (it as number) >= 1,
  },
  onGap: option.function,
};

/** The topics of one node. It outlives the instances of the plugin. */
export class TypedTopics {
  static {
    bindMethods(this);
  }

  readonly #host: Host;
  readonly #closing: AbortSignal;
  /** The part of the running instance. Undefined during a reload. */
  #part: DeferredPart<TopicNode> | undefined;
  #restarted = Promise.withResolvers<void>();
  #waiting = 0;
  /** Settles after the last waiting value. Later values queue behind it, to keep their order. */
  #lastWaiting: Promise<unknown> = done;

  /** @param closing aborts when the node stops. */
  constructor(host: Host, closing: AbortSignal) {
    this.#host = host;
    this.#closing = closing;
  }

  /** Uses an instance of the plugin until the result is disposed of. */
  attach(part: DeferredPart<TopicNode>): Disposable {
    this.#part = part;
    this.#restarted.resolve();
    return {
      [Symbol.dispose]: () => {
        this.#part = undefined;
        this.#restarted = Promise.withResolvers();
      },
    };
  }

  /** Not async: an extra promise is measurable on this hot path. */
  publish(definition: TopicDefinition, params: unknown, value: unknown): Promise<void> {
    try {
      const subject = topicSubject(definition, params);
      const validation = parseValue(definition.schema, value);
      const isAsync = validation instanceof Promise;
      if (!isAsync) checkValid(definition, validation);
      const bytes = encodeValue(definition, value);
      const node = this.#part?.current;
      if (node !== undefined && this.#waiting === 0 && !isAsync) {
        return node.publish(subject, bytes) ?? done;
      }
      return this.#publishInTurn(definition, validation, (it) => it.publish(subject, bytes));
    } catch (error) {
      return Promise.reject(error);
    }
  }

  async subscribe(
    definition: TopicDefinition,
    params: unknown,
    handler: TopicSubscriber["handler"],
    options: TopicSubscribeOptions = {},
  ): Promise<AsyncDisposable> {
    const filter = topicFilter(definition, params);
    if (typeof handler !== "function") {
      throw invalidOption("node.subscribe", "the handler must be a function");
    }
    validateOptions("node.subscribe", options, subscribeRules);
    return await this.add({ ...options, definition, filter, handler, waitsForClient: false });
  }

  /** Starts the subscription of a subscriber that needs no checks. */
  async add(subscriber: TopicSubscriber): Promise<AsyncDisposable> {
    const node = this.#part?.current ?? await this.#load();
    const subscription = await node.subscribe(subscriber);
    const registration = { [Symbol.asyncDispose]: () => Promise.try(subscription[Symbol.dispose]) };
    return guardOwner(registration, undefined, subscription.gate.addOwner);
  }

  async #publishInTurn(
    definition: TopicDefinition,
    validation: Validation,
    publish: (node: TopicNode) => Promise<void> | undefined,
  ): Promise<void> {
    if (this.#waiting >= maxWaiting) {
      throw new MycnetError("overloaded", `${maxWaiting} values are waiting to be published`, {
        remedy: "Await node.publish.",
      });
    }
    this.#waiting++;
    let pause: Promise<void> | undefined;
    const published = this.#lastWaiting.then(async () => {
      checkValid(definition, await validation);
      pause = publish(await this.#load());
    }).finally(() => this.#waiting--);
    this.#lastWaiting = published.catch(() => {});
    await published;
    await pause;
  }

  /** Waits for a reload to end, and for the plugin's code. */
  async #load(): Promise<TopicNode> {
    while (this.#part === undefined) await orAborted(this.#restarted.promise, this.#closing);
    return await this.#part.get();
  }
}

function checkValid({ name }: TopicDefinition, { issues }: Awaited<Validation>): void {
  if (issues === undefined) return;
  throw new MycnetError("invalid_argument", `"${name}" was not published: ${formatIssues(issues)}`);
}

function encodeValue({ name }: TopicDefinition, value: unknown): Uint8Array {
  try {
    return copyOf(encodeShared(value));
  } catch (cause) {
    const message = `"${name}" was not published: ${textOf(cause)}`;
    throw new MycnetError(encodingErrorCode(cause), message, { cause });
  }
}
