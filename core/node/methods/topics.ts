/** The methods of `Node` that publish and subscribe. Their plugin validates the arguments. */
import {
  RegistrationScope,
  type ServeTopicOptions,
  type Serving,
  type TopicDefinition,
  type Topics,
  topics,
} from "../../mod.ts";
import { type MethodContext, requirePlugin } from "./context.ts";

/** Implements `node.publish`, `node.subscribe` and `node.serveTopic`. */
export class TopicMethods {
  readonly #context: MethodContext;
  /** The latest provider. It outlives reloads, and keeps values in order during one. */
  #plugin: Topics | undefined;
  #isRunning = false;

  constructor(context: MethodContext) {
    this.#context = context;
    context.kernel.live(topics).each((it) => {
      this.#plugin = it;
      this.#isRunning = true;
      return { [Symbol.dispose]: () => this.#isRunning = false };
    });
  }

  /** Not async: an extra promise is measurable on this hot path. */
  readonly publish: Topics["publish"] = (definition, params, value) => {
    try {
      return this.#current("node.publish").publish(definition, params, value);
    } catch (error) {
      return Promise.reject(error);
    }
  };

  readonly subscribe: Topics["subscribe"] = async (...args) => {
    const scope = RegistrationScope.current();
    const subscribing = this.#current("node.subscribe").subscribe(...args);
    let subscription: AsyncDisposable | undefined;
    const handle: AsyncDisposable = {
      async [Symbol.asyncDispose]() {
        scope?.registrations.delete(handle);
        await (subscription ?? await subscribing.catch(() => undefined))?.[Symbol.asyncDispose]();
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
  };

  serve(definition: TopicDefinition, options: ServeTopicOptions): Serving {
    const context = this.#context;
    requirePlugin(context, "node.serveTopic", topics, "mycnet.topics");
    const attach = (it: Topics) => it.serve(definition, options);
    return context.catalog.withReadiness(context, `topic "${definition?.name}"`, topics, attach);
  }

  #current(method: string): Topics {
    if (!this.#isRunning) requirePlugin(this.#context, method, topics, "mycnet.topics");
    return this.#plugin ?? this.#context.node.get(topics);
  }
}
