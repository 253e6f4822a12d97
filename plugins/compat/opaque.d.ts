/** Stands in for the services plugin, to keep its source out of the type check of programs. */
import type { Services } from "../../core/contracts/services.ts";
import type { Plugin } from "../../core/kernel/plugin.ts";

declare const plugin: Plugin<Services>;
export default plugin;
