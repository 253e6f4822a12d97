/** Hides the secrets in a configuration that is shown to operators and tools. */

const secretName = "(?:tokens?|secrets?|pass(?:words?|phrase|wd)?|pwd|keys?|credentials?|" +
  "authorization|headers)";
const secretKey = new RegExp(`${secretName}$`, "i");
/** `password=` and the like in a connection string, a list of arguments or JSON. */
const secretSetting = new RegExp(`((?:${secretName}|signature|\\bsig)["']?\\s*[=:]\\s*).+`, "is");
const secretFlag = new RegExp(`^--?[\\w-]*${secretName}$`, "i");
const hidden = "(hidden)";

/** True for the name of a setting whose whole value is hidden. */
export function isSecretKey(key: string): boolean {
  return secretKey.test(key);
}

/** True for an argument such as `--password`, whose value is the next one. */
export function isSecretFlag(argument: unknown): boolean {
  return typeof argument === "string" && secretFlag.test(argument);
}

/**
 * Hides the credentials in an address or connection string. A password may have any character, so
 * this hides up to the last `@`, and all that follows a `password=`.
 */
export function withoutCredentials(text: string): string {
  // These name a node and its relay, and no user.
  if (/^relay:\/\/[\w.-]+@[\w.-]+$/.test(text)) return text;
  let shown = text.replace(secretSetting, `$1${hidden}`);
  const at = text.lastIndexOf("@");
  const slashes = text.indexOf("//");
  const hasScheme = slashes >= 0 && slashes < at;
  // Without a scheme: `user:password@tcp(host)` for MySQL, and `user/password@host` for Oracle.
  if (hasScheme || (at > 0 && /^\w[\w.-]*[:/]./s.test(text.slice(0, at)))) {
    const start = hasScheme ? slashes + 2 : 0;
    // An `@` inside the value of a `password=` ends no user information.
    const rest = shown.startsWith(text.slice(0, at + 1)) ? shown.slice(at) : "";
    shown = `${shown.slice(0, start)}${hidden}${rest}`;
  }
  return shown.includes("//") ? shown.replace(/\?\S+/g, `?${hidden}`) : shown;
}
