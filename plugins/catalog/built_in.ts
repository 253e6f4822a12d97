/** What a row of the table of built-in plugins says. */
import type { NodeType } from "@mycnet/protocols/identity";
import type { Plugin } from "../../core/mod.ts";
import type { MycnetConfig } from "../../core/node/config/options.ts";

/** When a built-in plugin runs, and what runs with it. */
export interface BuiltIn {
  /** A literal `import()`, so that `deno compile` and `deno bundle` include the plugin. */
  readonly load: () => Promise<{ readonly default: Plugin<unknown> }>;
  /** It runs on every node, and cannot be switched off. */
  readonly isRequired?: true;
  /** Whether it runs without being declared, unless `defaults` is false. */
  readonly isDefault?: (config: MycnetConfig) => boolean;
  /** The node types on which it can do something. On others it is no default. */
  readonly types?: readonly NodeType[];
  /** It is added if a plugin needs this capability, and no other provides it. */
  readonly defaultFor?: { readonly id: string };
  /** Tells the plugins that stand in for it. Default: those that provide `defaultFor`. */
  readonly isReplacedBy?: (other: Plugin<unknown>) => boolean;
  /** The built-in plugins that it cannot work without, beyond those in its own `needs`. */
  readonly needs?: readonly string[];
  /** The built-in plugins that run with it, unless they are switched off or replaced. */
  readonly brings?: readonly string[];
  /** Like `brings`, for the plugins that its configuration names. */
  readonly namedBy?: (config: unknown) => readonly string[];
  /** Its configuration on a standalone node that does not declare it. With false, it does not run. */
  readonly standalone?: false | Readonly<Record<string, unknown>>;
  /** Other plugins use more of it than its contract, so `use` cannot replace it. */
  readonly isSealed?: true;
}

/** The built-in plugins by name. */
export type PluginTable = Readonly<Record<string, BuiltIn>>;
