/**
 * The nodes removed from the cluster, as a grow-only set.
 *
 * The set counts the removals of each id. A certificate records how many removals of its id the
 * issuer knew of, and is revoked if the set has more. So a new machine can reuse a name, and an
 * issuer that has not yet learned of a removal cannot readmit the old machine. Removing a full node
 * also revokes the certificates that it issued, except those explicitly spared.
 *
 * Sets merge by taking the higher count of each id, which is commutative and idempotent. They
 * contain no timestamps, and removals are never undone.
 */
import { isCount, isNodeId, isNodeType, isRecord, type NodeType } from "./identity.ts";

/** One certificate in a node's chain, excluding the root. */
export interface CertifiedName {
  /** The node id. For an intermediate CA, the id of the node that holds it. */
  readonly id: string;
  /** The node type. */
  readonly type: NodeType;
  /** SHA-256 of its public key (SPKI, DER), lower-case hexadecimal. */
  readonly key: string;
  /** How many removals of this id its issuer knew of. */
  readonly removals: number;
  /** Tags certified by the issuer. Absent: none. */
  readonly tags?: Readonly<Record<string, string>>;
  /** The strength of its claim to the id (claims.ts); absent if the issuer sets none. */
  readonly claim?: number;
}

/** A node whose certificate stays valid although its issuer was removed. */
export type SparedNode = Pick<CertifiedName, "id" | "type" | "key">;

/** An id that was removed. */
export interface RemovedNode {
  /** The node's id. */
  readonly id: string;
  /** How often it was removed: 1 or more. */
  readonly count: number;
  /** The node's revoked keys, which are never certified again under any name. */
  readonly keys: readonly string[];
  /**
   * Nodes that it certified and that stay in the cluster. They need a certificate from another
   * issuer.
   */
  readonly spared: readonly SparedNode[];
}

/** Limits of a removal set. */
export const removalLimits = {
  /**
   * Maximum ids. Beyond it only known nodes are added, so a node cannot avoid removal by filling
   * the set.
   */
  nodes: 4096,
  /** Maximum ids in total. */
  all: 8192,
  /** Maximum keys per id; those that sort first are kept. */
  keys: 16,
  /** Maximum spared nodes per id; those that sort first are kept. */
  spared: 1000,
} as const;

/**
 * The nodes removed from the cluster, as a grow-only set (CRDT) that revokes their certificates.
 */
export class Removals {
  /** Increases with each change. */
  revision = 0;
  readonly #nodes = new Map<string, RemovedNode>();
  /** Every key of {@linkcode RemovedNode.keys}. */
  readonly #keys = new Set<string>();

  /**
   * Creates the set.
   * @param removed the known removals. Default: none.
   */
  constructor(removed: readonly RemovedNode[] = []) {
    this.add(removed, () => true);
  }

  /** Every id that was removed, sorted. */
  get list(): readonly RemovedNode[] {
    return [...this.#nodes.values()].sort((a, b) => order(a.id, b.id));
  }

  /** How often an id was removed. */
  count(id: string): number {
    return this.#nodes.get(id)?.count ?? 0;
  }

  /** True for the key (SHA-256, hexadecimal) of a node that was removed. */
  hasKey(key: string): boolean {
    return this.#keys.has(key);
  }

  /**
   * Merges another node's removals.
   * @param isKnown true for ids of existing nodes, which may exceed the limit.
   * @returns the ids whose entries changed.
   */
  add(removed: readonly RemovedNode[], isKnown: (id: string) => boolean): readonly string[] {
    const changed = removed.filter((it) => this.#add(it, isKnown)).map(({ id }) => id);
    if (changed.length > 0) this.revision++;
    return changed;
  }

  /**
   * Checks a certificate chain against the removals.
   * @param path the node's certificate, then its intermediate CAs.
   * @returns the reason for refusal, or undefined if neither the node nor an issuer was removed.
   */
  refusal(path: readonly CertifiedName[]): string | undefined {
    const [node, ...above] = path;
    if (node === undefined) return undefined;
    if (this.isRemoved(node)) return `the node "${node.id}" was removed from the cluster`;
    const issuer = above.find((it) => this.isRemoved(it));
    if (issuer === undefined) return undefined;
    const spared = this.#nodes.get(issuer.id)?.spared ?? [];
    if (spared.some((it) => isSame(it, node))) return undefined;
    return `its certificate was issued by "${issuer.id}", which was removed from the cluster`;
  }

  /** True if the node itself was removed, not just its issuer. */
  isRemoved({ id, key, removals }: CertifiedName): boolean {
    return removals < this.count(id) || this.hasKey(key);
  }

  #add(added: RemovedNode, isKnown: (id: string) => boolean): boolean {
    const { id } = added;
    const known = this.#nodes.get(id);
    if (known === undefined) {
      const { size } = this.#nodes;
      if (size >= removalLimits.all || size >= removalLimits.nodes && !isKnown(id)) return false;
    }
    const { count = 0, keys = [], spared = [] } = known ?? {};
    const next: RemovedNode = {
      id,
      count: Math.max(count, added.count),
      keys: sortedUnion([keys, added.keys], (it) => it, removalLimits.keys),
      spared: sortedUnion(
        [added.count < count ? [] : added.spared, count < added.count ? [] : spared],
        textOf,
        removalLimits.spared,
      ),
    };
    const isNews = next.count !== count || !isEqual(next.keys, keys, (it) => it) ||
      !isEqual(next.spared, spared, textOf);
    if (isNews) {
      this.#nodes.set(id, next);
      for (const key of next.keys) this.#keys.add(key);
    }
    return isNews;
  }
}

/** Validates a list of removals from a peer; undefined if it is invalid. */
export function checkRemovals(value: unknown): readonly RemovedNode[] | undefined {
  if (!Array.isArray(value) || value.length > removalLimits.all) return undefined;
  return value.every(isRemovedNode)
    ? value.map(({ id, count, keys, spared }) => ({
      id,
      count,
      keys,
      spared: spared.map(({ id, type, key }) => ({ id, type, key })),
    }))
    : undefined;
}

function isRemovedNode(value: unknown): value is RemovedNode {
  return isRecord(value) && isNodeId(value.id) && isCount(value.count) && value.count > 0 &&
    Array.isArray(value.keys) && value.keys.length <= removalLimits.keys &&
    value.keys.every(isKey) &&
    Array.isArray(value.spared) && value.spared.length <= removalLimits.spared &&
    value.spared.every((it) =>
      isRecord(it) && isNodeId(it.id) && isNodeType(it.type) && isKey(it.key)
    );
}

function isKey(value: unknown): value is string {
  return typeof value === "string" && /^[0-9a-f]{64}$/.test(value);
}

const order = (a: string, b: string) => a < b ? -1 : a > b ? 1 : 0;
const textOf = ({ id, type, key }: SparedNode) => `${id} ${type} ${key}`;
const isSame = (a: SparedNode, b: SparedNode) => textOf(a) === textOf(b);

/** Returns the union of several lists, sorted by `text` and truncated to `limit`. */
function sortedUnion<T>(
  lists: readonly (readonly T[])[],
  text: (it: T) => string,
  limit: number,
): T[] {
  const all = new Map(lists.flat().map((it) => [text(it), it]));
  return [...all].sort(([a], [b]) => order(a, b)).slice(0, limit).map(([, it]) => it);
}

function isEqual<T>(a: readonly T[], b: readonly T[], text: (it: T) => string): boolean {
  return a.length === b.length && a.every((it, at) => text(it) === text(b[at]!));
}
