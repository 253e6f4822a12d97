/** The dependencies of the `files` plugin. */
import {
  bulk,
  databases,
  live,
  messenger,
  policy,
  privatePaths,
  type Scope,
  settings,
} from "../../../../core/mod.ts";
import type { FilesConfig } from "./config.ts";

export const needs = {
  settings,
  messenger,
  bulk,
  policy,
  disks: live(databases),
  privates: live(privatePaths),
};

/** The scope of this plugin, for its parts. */
export type FilesScope = Scope<FilesConfig, typeof needs>;
