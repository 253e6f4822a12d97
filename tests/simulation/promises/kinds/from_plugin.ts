/** Each built-in kind of work, as a user's plugin registers and submits it. */
import type { Node } from "../../../../mod.ts";
import plugin, { application } from "../user_plugin.ts";
import type { Kind } from "./adapter.ts";
import { kinds } from "./all.ts";

/** A plugin's handlers use its `needs`, also while `node.get` finds no running instance. */
const latestMethods = new WeakMap<Node, Node>();
const methodsOf = (node: Node): Node => latestMethods.get(node) ?? node.get(application).methods;

function fromPlugin(kind: Kind): Kind {
  return {
    ...kind,
    methodsOf,
    plugins: () => ({ application: { use: plugin } }),
    define(name, version) {
      const { serve, submit, submitAndCancel, committed } = kind.define(name, version);
      return {
        serve: (node, run) =>
          node.get(application).register((it) => {
            latestMethods.set(node, it);
            return serve(it, run);
          }),
        submit: (node, ...work) => submit(methodsOf(node), ...work),
        submitAndCancel: submitAndCancel &&
          ((node, input) => submitAndCancel(methodsOf(node), input)),
        committed: committed &&
          { ...committed, repeat: (node, input) => committed.repeat(methodsOf(node), input) },
      };
    },
  };
}

/** A kind that has plugins is a user's plugin already. */
export const pluginKinds: readonly Kind[] = kinds.filter((it) => !it.plugins).map(fromPlugin);
