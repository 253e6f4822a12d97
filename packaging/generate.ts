/** The committed files that are derived from the code. `deno task generate` renews them. */
import { join } from "node:path";
import { errorCodesPage } from "./error_codes.ts";
import { limitsPage } from "./limits.ts";
import { responseSchemas } from "./response_schemas.ts";
import { root, write } from "./workspace.ts";

/** What makes the text of each file, by its path. */
export const generatedFiles: Readonly<Record<string, () => string>> = {
  "docs/reference/error-codes.md": errorCodesPage,
  "docs/reference/limits.md": limitsPage,
  "plugins/operations/admin/response_schemas.json": responseSchemas,
};

if (import.meta.main) {
  for (const [path, make] of Object.entries(generatedFiles)) await write(join(root, path), make());
}
