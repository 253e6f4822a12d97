/** Defaults for the members that contracts gained after their first release. */
import { Removals } from "@mycnet/protocols/removals";
import {
  type Bulk,
  type bulk,
  type Coordination,
  type Delivery,
  type delivery,
  type Identity,
  type identity,
  type Kernel,
  type Messenger,
  type messenger,
  MycnetError,
  type Needs,
  type NodeControl,
  type nodeControl,
  type Provided,
  type Scope,
  type Services,
  type services,
  withMembers,
} from "../../../core/mod.ts";
import type { ExtendedContract } from "./added_members.ts";
import { completePeers } from "./peers.ts";
import { completePolicy } from "./policy.ts";
import { withRanges } from "../../shared/coordination/ranges.ts";
import { completeStore } from "./store.ts";

type PluginScope = Scope<unknown, Needs>;
type Completer = (value: never, scope: PluginScope, kernel: Pick<Kernel, "live">) => unknown;

const notPausable = { pause: (): Promise<void> => Promise.resolve(), resume: (): void => {} };

/** The function that completes a provider, by capability id. */
export const defaults: Readonly<Record<ExtendedContract, Completer>> = {
  bulk: (it: Provided<typeof bulk>) => withMembers<Bulk>(it, notPausable),
  coordination: (it: Coordination) => withRanges(it),
  delivery: completeDelivery,
  identity: completeIdentity,
  messenger: (it: Provided<typeof messenger>) => withMembers<Messenger>(it, notPausable),
  node: completeNodeControl,
  peers: completePeers,
  policy: completePolicy,
  services: completeServices,
  store: completeStore,
};

/** A member that has no possible default. */
function unsupported({ id }: PluginScope, member: string): () => never {
  return () => {
    throw new MycnetError("plugin_invalid", `The plugin "${id}" does not implement ${member}()`, {
      remedy: "Add the method to the plugin, or use the built-in plugin.",
    });
  };
}

function completeIdentity(value: Provided<typeof identity>, scope: PluginScope): Identity {
  const removals = scope.lasting("default removals", () => new Removals());
  return withMembers<Identity>(value, { surpass: () => false, removals });
}

function completeNodeControl(value: Provided<typeof nodeControl>): NodeControl {
  return withMembers<NodeControl>(value, {
    draining: false,
    reloading: false,
    supervised: false,
    drain: () => Promise.resolve(),
    restart: () => Promise.reject(new MycnetError("unsupervised", "This node cannot restart")),
  });
}

function completeDelivery(value: Provided<typeof delivery>, scope: PluginScope): Delivery {
  // A provider without dead letters does not know the two verdicts that lead to them.
  const receive: Delivery["receive"] = (receiver) =>
    value.receive((message) => {
      const verdict = receiver(message);
      return verdict === "refused" || verdict === "invalid" ? "unhandled" : verdict;
    });
  return withMembers<Delivery>(value, {
    delivered: () => Promise.resolve(),
    drop: () => Promise.try(unsupported(scope, "Delivery.drop")),
    deadLetters: () => ({ count: 0, letters: [] }),
    retryDead: () => Promise.resolve([]),
    deleteDead: () => Promise.resolve(0),
  }, value.deadLetters === undefined ? { receive } : {});
}

function completeServices(value: Provided<typeof services>, scope: PluginScope): Services {
  const list: Services["list"] = () =>
    value.list().map((it) => ({
      ...it,
      older: it.older ?? value.records().filter((record) =>
        record.services.some(({ name, version }) =>
          name === it.service.name && version < it.service.version
        )
      ).map(({ node }) => node).sort(),
    }));
  return withMembers<Services>(value as Partial<Services>, {
    serve: unsupported(scope, "Services.serve"),
    client: unsupported(scope, "Services.client"),
    use: unsupported(scope, "Services.use"),
    setRoute: unsupported(scope, "Services.setRoute"),
    route: (name) => value.list().find(({ service }) => service.name === name)?.nodes[0],
    explain: (service, options) => ({
      service,
      balancer: scope.id,
      chosen: value.route?.(service, options),
      nodes: [],
    }),
    drain: () => Promise.resolve(),
    statistics: () => [],
    figures: () => [],
    chains: () => new Map(),
  }, { list });
}
