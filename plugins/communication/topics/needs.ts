/** The dependencies of the plugin, which its deferred part shares. */
import {
  identity,
  latentExchange,
  live,
  maybe,
  peers,
  policy,
  type Scope,
  services,
  settings,
  spores,
  tracer,
} from "../../../core/mod.ts";

export const needs = {
  peers,
  identity,
  policy,
  services,
  settings,
  spores,
  latent: maybe(latentExchange),
  tracers: live(tracer),
};

/** The scope of the plugin. */
export type TopicsScope = Scope<unknown, typeof needs>;
