/** Puts discovery sources and spore exchanges under supervision, and notes insecure transports. */
import {
  type ContractAdapter,
  type Discovery,
  discovery,
  type SporeExchange,
  sporeExchange,
  transport,
} from "../../core/mod.ts";
import { insecureTransports } from "../shared/network/insecure_transports.ts";
import { superviseDiscovery } from "../shared/node/supervised_discovery.ts";
import { superviseExchange } from "../shared/node/supervised_exchange.ts";

/** The adapter for a node's kernel. */
export const contractAdapter: ContractAdapter = {
  async provided(id, value, scope) {
    if (id === transport.id) {
      // A transport need not know the slot: `insecure: true` in its configuration is the consent.
      const allowed = () => Object(scope.config).insecure === true;
      scope.contribute(insecureTransports, { id: scope.id, allowed });
    }
    if (typeof value !== "object" || value === null) return value;
    if (id === discovery.id) return await superviseDiscovery(scope, value as Discovery);
    if (id === sporeExchange.id) return superviseExchange(scope, value as SporeExchange);
    return value;
  },
};
