/** Tells the errors that may be the fault of a method's code from those that its caller has earned. */

/** The codes of a handler that throws, hangs, or lacks something that it needs. */
export const failureCodes: readonly string[] = ["internal", "deadline_exceeded", "unavailable"];
