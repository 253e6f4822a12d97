/** Describes the methods of a published queue with the schemas of its jobs. */
import {
  approximateSchema,
  type DocumentedMethods,
  type QueueDefinition,
  type ServiceDefinition,
} from "../../../../core/mod.ts";
import { valueSchema, withFields, withInput } from "../../shared/documented_schemas.ts";

/** Returns a queue's service with the schemas that gateways publish for it. */
export function withJobSchemas<D extends ServiceDefinition>(
  service: D,
  { queue }: QueueDefinition,
): D {
  const { add, result, watch } = service.methods;
  const job = withFields(approximateSchema(result.input, "input"), { id: { type: "string" } });
  const outcome = { result: valueSchema(queue.output, "output") };
  const documented: DocumentedMethods = {
    add: { input: withInput(approximateSchema(add.input, "input"), "input", queue.input) },
    result: { input: job, output: withFields(approximateSchema(result.output, "output"), outcome) },
    watch: {
      input: job,
      streamItem: withFields(approximateSchema(watch.stream, "output"), outcome),
    },
  };
  return { ...service, documented };
}
