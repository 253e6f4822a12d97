// Each type-only stand-in must describe the function that runs in its place.
import { connectWith } from "../../../../core/node/connect.ts";
import { createNodeWith } from "../../../../core/node/create_node.ts";
import type * as ofCore from "../../../../core/node/opaque.d.ts";
import { catalog } from "../../../../plugins/catalog/mod.ts";
import type * as ofPlugins from "../../../../plugins/catalog/opaque.d.ts";
import { checkStates } from "../../../../plugins/data/sessions/backup_check.ts";
import { checkRuns } from "../../../../plugins/data/workflows/check/check.ts";

export const core: Omit<typeof ofCore, "start"> = { catalog, connectWith, createNodeWith };
export const plugins: typeof ofPlugins = { checkRuns, checkStates };
