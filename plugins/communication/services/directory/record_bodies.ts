/**
 * Encodes a node's directory record as the bodies of spores.
 *
 * A record that fits one spore is just that. A larger one continues in parts (record_parts.ts). Its
 * first spore then has a summary of the services, which a node uses until the parts have arrived.
 */
import { defined, encode } from "@mycnet/protocols/codec";
import { sporeLimits } from "@mycnet/protocols/spore";
import { MycnetError, type ServiceDescription } from "../../../../core/mod.ts";
import {
  type DirectoryRecord,
  maxListedServices,
  partHash,
} from "../../../shared/calls/service_record.ts";
import { isRuntimeService } from "../runtime_services.ts";
import { checkServices, partsOf, type ServiceList } from "./record_parts.ts";

/** All that a node says in its record. */
export interface RecordContent
  extends ServiceList, Pick<DirectoryRecord, "addresses" | "brokenCalls" | "topics" | "policy"> {
  /** See `NodeDetails.metadata`. */
  readonly metadata?: Readonly<Record<string, string>> | undefined;
}

/** The bodies of a record's spores. */
export interface RecordBodies {
  readonly first: Uint8Array;
  readonly parts: readonly Uint8Array[];
}

/** A service in one of its forms, with its encoded size. */
interface Sized {
  readonly service: ServiceDescription;
  readonly bytes: number;
}

type Form = (service: ServiceDescription) => Sized;

/** Room for the names and headers of the fields of a {@linkcode ServiceList}. */
const listBytes = 48;

const whole = cachedForm((service) => service);
/** Keeps the schemas that gateways publish, and those that a deploy of sessions compares. */
const withExactSchemas = cachedForm(({ errors: _errors, ...service }) => {
  const methods = service.methods.map(({ documented: _, ...compared }) => compared);
  if (service.session) return { ...service, methods };
  return { ...service, methods: methods.map(({ approximate: _, ...exact }) => exact) };
});
const withoutSchemas = cachedForm(({ errors: _errors, ...service }) => ({
  ...service,
  methods: service.methods.map(({ documented: _, ...method }) => {
    const { input: _a, output: _b, uploadItem: _c, streamItem: _d, approximate: _e, ...rest } =
      method;
    return rest;
  }),
}));
/** What routing needs. */
const namesOnly = cachedForm(({ name, version, methods, session, workflow, authorizes }) => ({
  name,
  version,
  methods: methods.map(({ name, kind, idempotent, readOnly, stateVersion }) => (
    { name, kind, idempotent, readOnly, stateVersion }
  )),
  session,
  workflow,
  authorizes,
}));

function cachedForm(reduce: (service: ServiceDescription) => ServiceDescription): Form {
  const forms = new WeakMap<ServiceDescription, Sized>();
  return (given) =>
    forms.getOrInsertComputed(given, () => {
      const service = defined(reduce(given));
      return { service, bytes: encode(service, given.name).length };
    });
}

/** True if services are too large for a single spore, even without the rest of their record. */
export function needsParts(services: Iterable<ServiceDescription>): boolean {
  let bytes = 0;
  let count = 0;
  for (const service of services) {
    bytes += whole(service).bytes;
    count++;
    if (bytes > sporeLimits.bodyBytes || count > maxListedServices) return true;
  }
  return false;
}

/** Throws what {@linkcode encodeRecord} would for a record of these services. */
export function assertFits(services: readonly ServiceDescription[]): void {
  if (needsParts(services)) checkServices(services);
}

/** @throws {MycnetError} `too_large` beyond the directory's limits. */
export function encodeRecord(content: RecordContent): RecordBodies {
  const { services, troubles, ruled, ...others } = content;
  if (!needsParts(services)) {
    const first = encodeFirst(others, { troubles, ruled, services }, whole);
    if (first.length <= sporeLimits.bodyBytes) return { first, parts: [] };
  }
  const parts = partsOf(content);
  const fields = { ...others, parts: parts.map(partHash) };
  const room = sporeLimits.bodyBytes - listBytes - encode(defined(fields)).length;
  if (room < 0) {
    const message = "this node's addresses, metadata and topics exceed the directory's limit of " +
      `${sporeLimits.bodyBytes} bytes`;
    throw new MycnetError("too_large", message);
  }
  for (const form of [withExactSchemas, withoutSchemas, namesOnly]) {
    const summary = summaryOf(content, form, room);
    const isWhole = summary.services.length === services.length;
    if (isWhole) return { first: encodeFirst(fields, summary, form), parts };
  }
  const summary = summaryOf(content, withoutSchemas, room);
  return { first: encodeFirst({ ...fields, isPartial: true }, summary, withoutSchemas), parts };
}

function encodeFirst(fields: object, list: ServiceList, form: Form): Uint8Array {
  const { troubles, ruled } = list;
  const services = list.services.map((it) => form(it).service);
  return encode({ ...defined({ ...fields, troubles, ruled }), services });
}

/** Returns the services that fit in `room` bytes. The runtime's come first: Raft looks only here. */
function summaryOf(list: ServiceList, form: Form, room: number): ServiceList {
  const ofRuntime = list.services.filter((it) => isRuntimeService(it.name));
  const ofApplication = list.services.filter((it) => !isRuntimeService(it.name));
  const allTroubles = new Map(Object.entries(list.troubles ?? {}));
  const allRuled = new Set(list.ruled);
  const services: ServiceDescription[] = [];
  let left = room;
  for (const service of [...ofRuntime, ...ofApplication]) {
    const { name } = service;
    let { bytes } = form(service);
    if (allTroubles.has(name)) bytes += encode([name, allTroubles.get(name)]).length;
    if (allRuled.has(name)) bytes += encode(name).length;
    if (bytes > left || services.length === maxListedServices) continue;
    left -= bytes;
    services.push(service);
  }
  const names = new Set(services.map((it) => it.name));
  const troubles = [...allTroubles].filter(([name]) => names.has(name));
  const ruled = [...allRuled].filter((name) => names.has(name));
  return {
    services,
    troubles: troubles.length > 0 ? Object.fromEntries(troubles) : undefined,
    ruled: ruled.length > 0 ? ruled : undefined,
  };
}
