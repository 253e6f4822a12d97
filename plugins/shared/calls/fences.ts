/** The check of fencing tokens for the plugins that run handlers. */
import { CannotFenceError, type LiveList, type Locks } from "../../../core/mod.ts";
import { addPluginRemedy } from "../node/missing_plugin.ts";

/** Returns the check of the running locks plugin. Without one, work with a token is refused. */
export function fencesOf(providers: LiveList<Locks>): Pick<Locks, "admit"> {
  return {
    admit(fields) {
      const [provider] = providers;
      if (provider === undefined) throw new CannotFenceError(addPluginRemedy("mycnet.locks"));
      return provider.admit(fields);
    },
  };
}
