/** Serves a topic as a service's stream, for the clients of gateways. */
import {
  CancellableIterator,
  Condition,
  invalidOption,
  option,
  type OptionRules,
  type ReadinessProbe,
  servedName,
  type ServeTopicOptions,
  type Services,
  type TopicDefinition,
  topicFilter,
  type TopicItem,
  topicService,
  type TopicSubscriber,
  type UntypedAuthorize,
  validateStrictly,
} from "../../../core/mod.ts";

/** The most values that wait for one client. A page that is further behind gets a gap. */
const backlog = 1000;

type Subscribe = (subscriber: TopicSubscriber) => Promise<AsyncDisposable>;

const rules: OptionRules<ServeTopicOptions> = {
  authorize: option.function,
  name: option.string,
  wildcards: { expected: "a list of parameter names", accepts: Array.isArray },
};

/** Implements `Topics.serve`. */
export function serveTopic(
  { services, subscribe }: { services: Services; subscribe: Subscribe },
  topic: TopicDefinition,
  options: ServeTopicOptions,
): AsyncDisposable & ReadinessProbe {
  topicFilter(topic, {});
  validateStrictly("serveTopic", options, rules);
  const { authorize, name = servedName(topic), wildcards = [] } = options;
  if (authorize === undefined) throw invalidOption("serveTopic", '"authorize" is required');
  const unknown = wildcards.find((it) => !topic.params.includes(it));
  if (unknown !== undefined) {
    throw invalidOption("serveTopic", `wildcards: "${topic.name}" has no parameter "${unknown}"`);
  }
  const handlers = { subscribe: (params: object) => itemsOf(subscribe, topic, params) };
  const check: UntypedAuthorize = ({ client, input }) =>
    authorize({ client, params: input as never });
  return services.serve(topicService(topic, name, wildcards), handlers as never, {
    authorize: check,
  });
}

function itemsOf(
  subscribe: Subscribe,
  topic: TopicDefinition,
  params: object,
): AsyncIterable<TopicItem> {
  const closed = new AbortController();
  const items = subscribeUntil(closed.signal, subscribe, topic, params);
  return new CancellableIterator<TopicItem>({
    next: () => items.next(),
    async close() {
      closed.abort();
      await items.return(undefined);
    },
  });
}

async function* subscribeUntil(
  closed: AbortSignal,
  subscribe: Subscribe,
  topic: TopicDefinition,
  params: object,
): AsyncGenerator<TopicItem, undefined> {
  const changed = new Condition();
  let offered: TopicItem | undefined;
  const until = (holds: () => boolean) => changed.until(holds, closed).catch(() => {});
  // The subscription keeps its further values in its backlog until this one has been taken.
  const offer = (item: TopicItem): Promise<void> => {
    offered = item;
    changed.changed();
    return until(() => offered === undefined);
  };
  await using _subscription = await subscribe({
    definition: topic,
    filter: topicFilter(topic, params),
    handler: (value, { params }) => offer({ type: "value", params, value }),
    onGap: () => offer({ type: "gap" }),
    backlog,
    waitsForClient: true,
  });
  yield { type: "start" };
  while (true) {
    await until(() => offered !== undefined);
    if (closed.aborted) return;
    yield offered!;
    offered = undefined;
    changed.changed();
  }
}
