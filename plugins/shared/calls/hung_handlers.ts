/** The rule for handlers whose sender waits for no result, and so cannot notice that they hang. */

/** The node reports such a handler once it has run for this long, in ms. It is not interrupted. */
export const hungAfterMs = 60_000;
