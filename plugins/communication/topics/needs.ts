/** The dependencies of the plugin, which its deferred part shares. */
import {
  identity,
  latentExchange,
  maybe,
  peers,
  policy,
  type Scope,
  services,
  spores,
} from "../../../core/mod.ts";

export const needs = { peers, identity, policy, services, spores, latent: maybe(latentExchange) };

/** The scope of the plugin. */
export type TopicsScope = Scope<unknown, typeof needs>;
