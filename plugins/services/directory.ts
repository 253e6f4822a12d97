/**
 * The directory: what every node offers, as far as this node has heard.
 *
 * There is one record a node, a latent spore of the kind `services` that its owner alone
 * writes. How it is proved, which of two counts, how it travels and when it ends is the
 * same as for any spore (plugins/spores); this file is the index by service that calls look
 * into. An owner that said goodbye is served no more, though its spore stays for a while.
 *
 * A record is held and passed on as its owner signed it, but of what it offers a node
 * believes only what its own policy lets the owner serve, whoever handed it on.
 *
 * What this node ceases to offer its own calls still find until it is gone: what is under
 * way on a node that stops may need what else is served there.
 */
import { defined, encode } from "@mycnet/protocols/codec";
import { type HeldSpore, sporeLimits } from "@mycnet/protocols/spore";
import type { Policy } from "../../core/contracts/identity.ts";
import type {
  ServiceDescription,
  ServiceListing,
  ServiceRecord,
} from "../../core/contracts/services.ts";
import type { Spores } from "../../core/contracts/spores.ts";
import { MycnetError } from "../../core/kernel/errors.ts";
import type { Host } from "../../core/kernel/host.ts";
import type { Offer, Offers } from "./offers.ts";
import { nodeDetails } from "./rules/node_details.ts";

/** Nodes that an error names. */
const maxDenied = 5;
const kind = "services";

/** What a node says in its record. */
type RecordBody = Pick<ServiceRecord, "addresses" | "services" | "troubles">;

/** What it says there for routing rules. See `NodeDetails`. */
interface RuleFields {
  readonly metadata?: Readonly<Record<string, string>> | undefined;
  readonly ruled?: readonly string[] | undefined;
}

interface Entry {
  readonly source: HeldSpore;
  /** Without the services that its owner may not serve. */
  record: ServiceRecord;
  /** Names of services that its owner may not serve. */
  denied: readonly string[];
  /** The owner said goodbye. */
  left: boolean;
}

/** What a directory is made with. */
interface DirectoryParts {
  readonly host: Host;
  readonly spores: Spores;
  /** This node's id, and where it is reached at first. */
  readonly self: string;
  readonly addresses: readonly string[];
  /** Who may serve what. */
  readonly policy: Policy;
  /** Runs after every change of what is served where, or of somebody's addresses. */
  readonly changed: (record: ServiceRecord, gone: boolean) => void;
}

/** The key of a node's record among the spores. */
export function recordKey(node: string): string {
  return `${kind}/${node}`;
}

/** The service directory: an index of the services that each known node offers. */
export class Directory implements Offers {
  revision = 0;
  readonly #host: Host;
  readonly #spores: Spores;
  readonly #policy: Policy;
  readonly #changed: (record: ServiceRecord, gone: boolean) => void;
  readonly #held = new Map<string, Entry>();
  readonly #serving = new Map<string, Map<string, Offer>>();
  #own: ServiceRecord;
  #ruleFields: RuleFields = {};
  /** Services of this node that are told to nobody any more, and not gone yet. */
  readonly #leaving = new Map<string, ServiceDescription>();

  /** Says that this node serves nothing yet. */
  constructor({ host, spores, self, addresses, policy, changed }: DirectoryParts) {
    this.#host = host;
    this.#spores = spores;
    this.#policy = policy;
    this.#changed = changed;
    const body = encode({ addresses, services: [] });
    this.#own = spores.publish({ kind, subject: self, body, bound: true }).value as ServiceRecord;
  }

  get size(): number {
    return this.#held.size + 1;
  }

  /** What became of the records that other nodes sent. */
  get counts(): { readonly merged: number; readonly refused: number; readonly dropped: number } {
    return this.#spores.table.countsOf(kind);
  }

  /** This node's own record. */
  get own(): ServiceRecord {
    return this.#own;
  }

  /**
   * Changes what this node says of itself.
   * @throws {MycnetError} `too_large` when even without JSON Schemas it does not fit a record; nothing
   * is changed then.
   */
  publish(part: Partial<RecordBody>, ruleFields: RuleFields = this.#ruleFields): void {
    const body = this.#encode(part, ruleFields);
    this.#ruleFields = ruleFields;
    this.#spores.publish({ kind, subject: this.#own.node, body, bound: true });
  }

  /** Throws what {@linkcode Directory.publish} would, and changes nothing. */
  assertFits(part: Partial<RecordBody>, ruleFields: RuleFields): void {
    this.#encode(part, ruleFields);
  }

  #encode(part: Partial<RecordBody>, ruleFields: RuleFields): Uint8Array {
    const { addresses, services, troubles } = { ...this.#own, ...part };
    let body = encode(defined({ addresses, services, troubles, ...ruleFields }));
    if (body.length > sporeLimits.bodyBytes) {
      const bare = services.map(withoutSchemas);
      body = encode(defined({ addresses, services: bare, troubles, ...ruleFields }));
      if (body.length > sporeLimits.bodyBytes) {
        throw new MycnetError(
          "too_large",
          `this node's services need ${body.length} bytes in the directory, but a record is ` +
            `limited to ${sporeLimits.bodyBytes}; serve fewer services on one node, or shorten ` +
            "their names",
        );
      }
      this.#host.log.warn("JSON Schemas are too large for the service directory; omitting them.", {
        services: services.length,
      });
    }
    return body;
  }

  /** The table holds another spore, or has dropped one. */
  sporeChanged(source: HeldSpore, gone: boolean): void {
    if (source.spore.kind !== kind) return;
    const { node, generation } = source.value as ServiceRecord;
    if (node === this.#own.node) return this.#ownChanged(source.value as ServiceRecord);
    const before = this.#held.get(node);
    if (gone) this.#held.delete(node);
    else {
      // Whoever says goodbye publishes nothing afterwards: a later version was merely slower.
      const left = before?.left === true && before.record.generation === generation;
      this.#held.set(node, { source, ...this.#judge(source), left });
    }
    const after = this.#held.get(node);
    this.#reindex(before?.record, after?.record);
    this.#touched((after ?? before)!.record, gone);
  }

  #ownChanged(record: ServiceRecord): void {
    const before = this.#ownOffers;
    const offered = new Set(record.services.map(({ name }) => name));
    for (const it of this.#own.services) if (!offered.has(it.name)) this.#leaving.set(it.name, it);
    for (const name of offered) this.#leaving.delete(name);
    this.#own = record;
    this.#reindex(before, this.#ownOffers);
    this.#touched(record, false);
  }

  /** A service that was left out of this node's record is not served any more. */
  gone(name: string): void {
    const before = this.#ownOffers;
    if (!this.#leaving.delete(name)) return;
    this.#reindex(before, this.#ownOffers);
    this.revision++;
  }

  /**
   * What gossip says of a node's record: a hash of it; empty where it serves nothing, or where
   * no record of it is held.
   */
  hash(node: string): string {
    const held = this.#source(node);
    if (held === undefined || (held.value as ServiceRecord).services.length === 0) return "";
    return held.spore.hash.slice(0, 11); // A hint, no proof, and gossip has little room.
  }

  /** The ids of all nodes with a record, sorted. */
  nodes(): readonly string[] {
    return [...this.#held.keys(), this.#own.node].sort();
  }

  /** There is a link to this start of the node. */
  linked(node: string, generation: number): void {
    const held = this.#held.get(node);
    if (held?.left && held.record.generation <= generation) this.#setLeft(held, false);
  }

  /** This start of the node said goodbye. */
  left(node: string, generation: number): void {
    const held = this.#held.get(node);
    if (held === undefined || held.left || held.record.generation > generation) return;
    this.#setLeft(held, true);
  }

  /** The policy is another: what is held is judged anew. */
  judgeAnew(): void {
    for (const held of this.#held.values()) {
      const before = held.record;
      Object.assign(held, this.#judge(held.source));
      if (held.record.services.length === before.services.length) continue;
      this.#reindex(before, held.record);
      this.#touched(held.record, false);
    }
  }

  denied(service: string): string[] {
    const offering = this.#held.values().filter((it) => !it.left && it.denied.includes(service));
    return offering.take(maxDenied).map((it) => it.record.node).toArray();
  }

  serving(service: string): readonly Offer[] {
    return [...this.#serving.get(service)?.values() ?? []];
  }

  /** Every record of a node that has not left, this node's first. */
  records(): ServiceRecord[] {
    const present = [...this.#held.values()].filter((it) => !it.left).map((it) => it.record);
    return [this.#own, ...present];
  }

  /** See the contract of services. */
  chains(): ReadonlyMap<string, readonly Uint8Array[]> {
    const present = this.records().map(({ node }) =>
      [node, this.#source(node)!.spore.signed[2]] as const
    );
    return new Map(present.filter(([, chain]) => chain.length > 0));
  }

  /**
   * Every service, in the highest version that somebody serves, with all nodes that serve it, sorted by name.
   * @param gone true for nodes that are left out.
   */
  services(gone: (node: string) => boolean = () => false): ServiceListing[] {
    const found = new Map<string, { node: string; service: ServiceDescription }[]>();
    for (const { node, services } of this.records()) {
      if (gone(node)) continue;
      for (const service of services) {
        const offers = found.get(service.name) ?? [];
        found.set(service.name, offers);
        offers.push({ node, service });
      }
    }
    return [...found.keys()].sort().map((name) => {
      const offers = found.get(name)!.sort((a, b) => a.node < b.node ? -1 : 1);
      const version = Math.max(...offers.map((it) => it.service.version));
      return {
        service: offers.find((it) => it.service.version === version)!.service,
        nodes: offers.map((it) => it.node),
        older: offers.filter((it) => it.service.version < version).map((it) => it.node),
      };
    });
  }

  /** This node's record as its own calls see it. */
  get #ownOffers(): ServiceRecord {
    return { ...this.#own, services: [...this.#own.services, ...this.#leaving.values()] };
  }

  #source(node: string): HeldSpore | undefined {
    return this.#spores.table.tier("latent").get(recordKey(node));
  }

  /** Leaves out of a record what its owner may not serve. */
  #judge({ spore, value }: HeldSpore): Pick<Entry, "record" | "denied"> {
    const record = value as ServiceRecord;
    const owner = { cluster: spore.cluster, type: spore.type, id: spore.origin };
    const policy = this.#policy;
    const denied = record.services.map(({ name }) => name)
      .filter((name) => policy.refusal(owner, "serve", name) !== undefined);
    if (denied.length === 0) return { record, denied };
    for (const name of denied) {
      policy.refused(owner, "serve", name, policy.refusal(owner, "serve", name)!);
    }
    const services = record.services.filter(({ name }) => !denied.includes(name));
    return { record: { ...record, services }, denied };
  }

  #setLeft(held: Entry, left: boolean): void {
    held.left = left;
    this.#reindex(left ? held.record : undefined, left ? undefined : held.record);
    this.#touched(held.record, left);
  }

  #reindex(before: ServiceRecord | undefined, after: ServiceRecord | undefined): void {
    for (const { name } of before?.services ?? []) {
      const nodes = this.#serving.get(name);
      nodes?.delete(before!.node);
      if (nodes?.size === 0) this.#serving.delete(name);
    }
    if (after === undefined || this.#held.get(after.node)?.left) return;
    const { node, generation } = after;
    const { spore } = this.#source(node)!;
    const { trust } = spore;
    const details = nodeDetails(spore);
    const dialable = after.addresses.length > 0;
    for (const { name, version, methods: described } of after.services) {
      const methods = methodNames(described);
      let nodes = this.#serving.get(name);
      if (nodes === undefined) this.#serving.set(name, nodes = new Map());
      const leaving = node === this.#own.node && this.#leaving.has(name);
      const { troubles = {} } = after;
      const trouble = Object.hasOwn(troubles, name) ? troubles[name] : undefined;
      nodes.set(node, {
        node,
        generation,
        version,
        methods,
        described,
        dialable,
        leaving,
        trouble,
        trust,
        details,
      });
    }
  }

  #touched(record: ServiceRecord, gone: boolean): void {
    this.revision++;
    this.#changed(record, gone);
  }
}

const namesByMethods = new WeakMap<ServiceDescription["methods"], ReadonlySet<string>>();

/** Returns the names of methods. Replicas of a service share one set. */
function methodNames(methods: ServiceDescription["methods"]): ReadonlySet<string> {
  let names = namesByMethods.get(methods);
  if (names === undefined) {
    namesByMethods.set(
      methods,
      names = new Set(methods.map((it) => it.name)),
    );
  }
  return names;
}

/** A service with methods by name, kind and idempotence alone, for when its schemas do not fit. */
function withoutSchemas(
  { name, version, methods, session }: ServiceDescription,
): ServiceDescription {
  const bare = methods.map(({ name, kind, idempotent, readOnly }) => (
    { name, kind, idempotent, ...(readOnly && { readOnly }) }
  ));
  return { name, version, methods: bare, ...(session && { session }) };
}
