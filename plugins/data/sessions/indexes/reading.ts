/** The code that runs queries, which a client loads for its first one. */
export { entryOf } from "../data/listing.ts";
export { inVersion } from "../data/state_conversion.ts";
export { LiveQueries } from "./live_queries.ts";
export { queryPage } from "./pages.ts";
