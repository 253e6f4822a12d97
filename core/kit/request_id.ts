/** The id of a gateway's request. Nested calls inherit it with the rest of the metadata. */

/** The metadata key of the id. */
export const requestIdKey = "request.id";
/** The response header with the id. */
export const requestIdHeader = "mycnet-request-id";
