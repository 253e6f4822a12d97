/** What the excerpts of docs/guides/webassembly.md take for granted. */
export { hostDatabase } from "../../../examples/replicated_sqlite/database.ts";
