/** Stands in for the services plugin, to keep its source out of the type check of programs. */
import type { Plugin, Services } from "../../../core/mod.ts";

declare const plugin: Plugin<Services>;
export default plugin;
