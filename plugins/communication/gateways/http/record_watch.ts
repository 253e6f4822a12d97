/**
 * The `watch` that a gateway adds to each table. It reads the record with the client's own `get`, so
 * each value passes `authorize` and middleware as that method does.
 */
import {
  asWatcher,
  changeNotices,
  codeOf,
  type Host,
  type KeyedClient,
  latestValues,
  type MethodDescription,
  recordChanges,
  type ServiceDescription,
  type Services,
  withoutCallContext,
} from "../../../../core/mod.ts";
import type { ProgramClientOptions } from "../../../../core/node/program.ts";
import { itemsOf, type StreamRequest } from "./response_stream.ts";
import type { StreamItems } from "./stream_item.ts";

/** The part of `recheckInterval` after which a record is read again, which asks `authorize`. */
const recheckShare = 0.8;
const keyed: ProgramClientOptions = { keyed: true };

const described = new WeakMap<ServiceDescription, ServiceDescription>();
const addedMethods = new WeakSet<MethodDescription>();

/** Returns a table with `watch`, unless it has one of its own, and any other service as it is. */
export function withRecordWatch(service: ServiceDescription): ServiceDescription {
  return described.getOrInsertComputed(service, () => {
    const { methods } = service;
    const get = methods.find((it) => it.name === "get" && it.stateVersion !== undefined);
    if (get === undefined || methods.some((it) => it.name === "watch")) return service;
    const watch: MethodDescription = {
      name: "watch",
      kind: "stream",
      idempotent: true,
      endless: true,
      optionalOutput: true,
      ...(get.output && { streamItem: get.output }),
      ...(get.approximate?.output && { approximate: { streamItem: get.approximate.output } }),
    };
    addedMethods.add(watch);
    return { ...service, methods: [...methods, watch] };
  });
}

/** True for a method that {@linkcode withRecordWatch} has added. */
export function isRecordWatch(method: MethodDescription): boolean {
  return addedMethods.has(method);
}

/** Starts a client's watch. Resolves once it has read the record. */
export async function openRecordWatch(
  host: Host,
  services: Services,
  { service, options, isResumable }: StreamRequest,
): Promise<StreamItems> {
  const { idempotencyKey: _, ...first } = asWatcher(options);
  const { recheckMs } = options.authorization ?? {};
  let ofRead = first;
  let changes: KeyedClient | undefined;
  // A nested call would pass the host's `authorize` unchecked.
  const records = latestValues({
    host,
    read: (signal) =>
      withoutCallContext(() => services.call(service, "get", undefined, { ...ofRead, signal })),
    notices(signal) {
      changes ??= services.client(recordChanges(service), keyed) as KeyedClient;
      return withoutCallContext(() => changeNotices(changes!, options.key!, signal));
    },
    rereadMs: recheckMs && recheckMs * recheckShare * (1 - host.random() / 10),
    // `authorize` has failed, and may decide the next time.
    isPassing: (error) => codeOf(error) === "internal",
  }, options.signal);
  const next = async (): Promise<IteratorResult<unknown>> => {
    const result = await records.next();
    return result.done ? result : { value: result.value ?? null };
  };
  const current = next();
  await current;
  ofRead = { ...first, timeout: undefined };
  return itemsOf({ next, return: () => records.return!() }, current, isResumable);
}
