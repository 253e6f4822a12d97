/** The table of stopped virtual machines. Its keys are their names, which need the right to `hold`. */
export const guestsTable = "mycnet.guests";
