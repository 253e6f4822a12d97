/** The methods of `Node` that publish and subscribe. */
import { encodeShared } from "@mycnet/protocols/codec";
import {
  copyOf,
  formatIssues,
  MycnetError,
  option,
  type OptionRules,
  parseValue,
  RegistrationScope,
  textOf,
  type TopicDefinition,
  topicFilter,
  type Topics,
  topics,
  topicSubject,
  type TopicSubscribeOptions,
  type TopicSubscriber,
  validateOptions,
} from "../../mod.ts";
import { checkArgument } from "../arguments.ts";
import { type MethodContext, requirePlugin } from "./context.ts";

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

/** Implements `node.publish` and `node.subscribe`. */
export class TopicMethods {
  readonly #context: MethodContext;
  /** The running plugin, once its code is loaded. */
  #plugin: Topics | undefined;
  #isFollowing = false;
  #waiting = 0;
  /** Settles after the last waiting value. Later values queue behind it, to keep their order. */
  #lastWaiting: Promise<unknown> = done;

  constructor(context: MethodContext) {
    this.#context = context;
  }

  /** Not async: an extra promise is measurable on this hot path. */
  publish(definition: TopicDefinition, params: unknown, value: unknown): Promise<void> {
    try {
      const subject = topicSubject(definition, params);
      const validation = parseValue(definition.schema, value);
      const isAsync = validation instanceof Promise;
      if (!isAsync) checkValid(definition, validation);
      const bytes = encodeValue(definition, value);
      if (this.#plugin !== undefined && this.#waiting === 0 && !isAsync) {
        return this.#plugin.publish(subject, bytes) ?? done;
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
    checkArgument(typeof handler === "function", "subscribe", "the handler must be a function");
    validateOptions(this.#context.host, "node.subscribe", options, subscribeRules);
    const scope = RegistrationScope.current();
    const subscribing = this.#load("node.subscribe")
      .then((plugin) => plugin.subscribe({ ...options, definition, filter, handler }));
    let subscription: Disposable | undefined;
    const handle: AsyncDisposable = {
      async [Symbol.asyncDispose]() {
        scope?.registrations.delete(handle);
        (subscription ?? await subscribing.catch(() => undefined))?.[Symbol.dispose]();
      },
    };
    scope?.registrations.add(handle);
    try {
      subscription = await subscribing;
    } catch (error) {
      scope?.registrations.delete(handle);
      throw error;
    }
    return handle;
  }

  async #publishInTurn(
    definition: TopicDefinition,
    validation: Validation,
    publish: (plugin: Topics) => Promise<void> | undefined,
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
      pause = publish(await this.#load("node.publish"));
    }).finally(() => this.#waiting--);
    this.#lastWaiting = published.catch(() => {});
    await published;
    await pause;
  }

  /** Waits for a reload to end, and for the plugin's code. */
  async #load(method: string): Promise<Topics> {
    const { program, kernel, node } = this.#context;
    if (this.#plugin !== undefined) return this.#plugin;
    if (program.running === undefined) await program.reloaded({});
    requirePlugin(this.#context, method, topics, "mycnet.topics");
    const plugin = node.get(topics);
    await plugin.loading();
    if (!this.#isFollowing) {
      this.#isFollowing = true;
      kernel.live(topics).each((it) => {
        this.#plugin = it.loading() === undefined ? it : undefined;
        return { [Symbol.dispose]: () => void (this.#plugin = undefined) };
      });
    }
    return plugin;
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
    throw new MycnetError("invalid_argument", message, { cause });
  }
}
