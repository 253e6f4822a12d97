/** Decides which of a workflow's methods the directory lists, and so gateways offer, and how. */
import {
  type AnySchema,
  approximateSchema,
  type DocumentedMethods,
  type JsonSchema,
  type ServiceDefinition,
  type WorkflowDefinition,
} from "../../../../core/mod.ts";
import { anyOf, valueSchema, withFields, withInput } from "../../shared/documented_schemas.ts";

/**
 * Returns the methods that some version needs. An existing `authorize` function may allow every
 * method that it does not know, so a method is not offered until a definition declares its use.
 */
export function gatewayMethods(versions: readonly WorkflowDefinition[]): string[] {
  const methods = new Set(["start", "signal", "result"]);
  for (const { workflow: { replies = {}, status, events } } of versions) {
    if (Object.keys(replies).length > 0) methods.add("request").add("reply");
    if (status !== undefined) methods.add("getStatus");
    if ((status ?? events) !== undefined) methods.add("subscribe");
  }
  return [...methods];
}

/** Describes those methods with the schemas of the hosted versions. */
export function documentedMethods(
  { methods }: ServiceDefinition,
  versions: readonly WorkflowDefinition[],
): DocumentedMethods {
  const all = versions.map((it) => it.workflow).sort((a, b) => b.version - a.version);
  const request = (method: string) => approximateSchema(methods[method].input, "input");
  const values = (schemas: readonly (AnySchema | undefined)[]) =>
    anyOf(schemas.filter((it) => it !== undefined).map((it) => valueSchema(it, "output")));
  const answer = (method: string, fields: Record<string, JsonSchema | undefined>) => ({
    output: withFields(approximateSchema(methods[method].output, "output"), fields),
  });
  // A start without a version is one of the newest.
  const starts = all.map(({ version, input }, at) =>
    withFields(
      withInput(request("start"), "input", input),
      { version: { const: version } },
      at === 0 ? [] : ["version"],
    )
  );
  const signals = all.flatMap(({ signals = {}, replies = {} }) =>
    Object.entries(signals).map(([name, value]) => ({
      schema: withFields(withInput(request("signal"), "value", value), { name: { const: name } }),
      hasReply: Object.hasOwn(replies, name),
    }))
  );
  const status = values(all.map((it) => it.status));
  const update = updateSchema(status, values(all.map((it) => it.events)));
  const event = approximateSchema(methods.subscribe.stream, "output");
  return {
    start: { input: anyOf(starts) },
    signal: { input: anyOf(signals.map((it) => it.schema)) },
    request: { input: anyOf(signals.filter((it) => it.hasReply).map((it) => it.schema)) },
    result: answer("result", { result: values(all.map((it) => it.output)) }),
    reply: answer("reply", { value: values(all.flatMap((it) => Object.values(it.replies ?? {}))) }),
    getStatus: answer("getStatus", { status }),
    subscribe: { streamItem: withFields(event, { value: update }) },
  };
}

/** Returns the retired fields of the hosted versions. In a request, a signal is the field `value`. */
export function retiredFieldsOf(versions: readonly WorkflowDefinition[]): string[] {
  return versions.flatMap(({ workflow: { retiredFields = [], signals = {} } }) =>
    retiredFields.flatMap((path) => {
      const [first, ...rest] = path.split(".");
      const isOfSignal = rest.length > 0 && Object.hasOwn(signals, first);
      return isOfSignal ? [path, ["value", ...rest].join(".")] : [path];
    })
  );
}

/** Describes a `RunUpdate`. */
function updateSchema(status: JsonSchema | undefined, event: JsonSchema | undefined): JsonSchema {
  const step = { type: "string" };
  const variant = (type: string, fields: Record<string, JsonSchema>): JsonSchema =>
    withFields({ type: "object" }, { type: { const: type }, ...fields }, ["type"]);
  return {
    anyOf: [
      ...(status ? [variant("status", { status })] : []),
      ...(event ? [variant("event", { event, step })] : []),
      variant("attempt", { step, attempt: { type: "integer" } }),
    ],
  };
}
