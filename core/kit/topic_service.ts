/** Describes a topic as a service with one endless stream, which gateways can publish. */
import { z } from "zod";
import type { ServiceDefinition } from "../contracts/services.ts";
import type { TopicDefinition } from "../contracts/topics.ts";
import { defineService } from "./define_service.ts";
import { describeWithin, schemaOf } from "./define_session.ts";
import { maxParamLength } from "./define_topic.ts";

/** An item of that stream. Each subscription begins with `start`, so a second one shows a gap. */
export type TopicItem =
  | { readonly type: "start" | "gap" }
  | { readonly type: "value"; readonly params: object; readonly value: unknown };

/** Returns the default name of a topic's service: the topic's own, without its parameters. */
export function servedName({ name }: TopicDefinition): string {
  return name.split(".").filter((it) => !it.startsWith("{")).join(".");
}

/** Returns the service. @param wildcards the parameters that a subscriber may leave out. */
export function topicService(
  topic: TopicDefinition,
  name: string,
  wildcards: readonly string[],
): ServiceDefinition {
  const text = z.string().max(maxParamLength);
  const fields = topic.params.map((
    it,
  ) => [it, wildcards.includes(it) ? text.exactOptional() : text]);
  const input = z.strictObject(Object.fromEntries(fields));
  const others = {
    type: { type: "string", enum: ["start", "value", "gap"] },
    params: { type: "object", additionalProperties: { type: "string" } },
  };
  // The subscription has parsed each value already.
  const stream = schemaOf(
    (value) => ({ value }),
    (options) => ({
      ...describeWithin(others, "value", topic.schema, options),
      required: ["type"],
    }),
  );
  const subscribe = { input: input.prefault({}), stream, endless: true, idempotent: true };
  return defineService(name, { version: 1, methods: { subscribe } });
}
