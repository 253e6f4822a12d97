/**
 * Checks that a record in a restored store is the latest one.
 *
 * Only a record's replicas can have changed it, so their nodes must answer. A silent node may be
 * dead, or may have continued out of reach, and no timeout can tell which. An operator must restart
 * or remove it. Since it may have had a successor by then, all nodes that may hold the memory are
 * asked too.
 */
import type { MemoryRoles } from "@mycnet/protocols/pages";
import { MycnetError, type NodeRemoval, type Peers, type Policy } from "../../../core/mod.ts";
import type { Ask } from "./control_messages.ts";

interface RestoreVerifierDependencies {
  readonly peers: Peers;
  readonly policy: Policy;
  readonly nodeRemoval: NodeRemoval;
  readonly ask: Ask;
}

/** Asks other nodes whether they know a newer record than a restored store has. */
export class RestoreVerifier {
  readonly #dependencies: RestoreVerifierDependencies;

  constructor(dependencies: RestoreVerifierDependencies) {
    this.#dependencies = dependencies;
  }

  /**
   * @param next The roles to be written. An earlier attempt to write them may have succeeded
   * unnoticed.
   * @throws `unavailable` while a later record from before the recovery may exist.
   */
  async confirm(
    { name, version, primary, backup }: MemoryRoles & { name: string; version: number },
    next: MemoryRoles,
    recovery: number,
    signal: AbortSignal,
  ): Promise<void> {
    const { peers, policy, nodeRemoval, ask } = this.#dependencies;
    const needed = [primary, backup, next.backup].flatMap((it) => it?.node ?? [])
      .filter((node) => !nodeRemoval.plan(node).isRemoved);
    const hear = async (node: string) => {
      const answer = await ask(node, { do: "later", name, version, recovery }, signal)
        .catch(() => undefined);
      const peer = peers.link(node)?.peer;
      const objects = answer === true && peer && !policy.refusal(peer, "hold", name);
      if (needed.includes(node) ? answer === false : !objects) return;
      const help = answer
        ? "it must be able to reach the full nodes"
        : `start it or, if it is permanently lost, run \`mycnet remove ${node}\``;
      throw new MycnetError(
        "unavailable",
        `"${node}" may have newer state than was restored; ${help}`,
      );
    };
    await Promise.all(needed.map(hear));
    await Promise.all(peers.ids().filter((it) => !needed.includes(it)).map(hear));
  }
}
