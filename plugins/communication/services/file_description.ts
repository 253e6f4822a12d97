/** Checks how a handler describes its stream of bytes. The values become HTTP headers. */
import {
  type FileDescription,
  option,
  type OptionRules,
  validateStrictly,
} from "../../../core/mod.ts";

const headerText = {
  expected: "printable ASCII of at most 256 characters",
  accepts: (it: unknown) => typeof it === "string" && /^[ -~]{0,256}$/.test(it),
};

const rules: OptionRules<FileDescription> = {
  type: headerText,
  cacheControl: headerText,
  length: {
    expected: "a number of bytes",
    accepts: (it) => Number.isSafeInteger(it) && Number(it) >= 0,
  },
  name: {
    expected: "a string of at most 256 characters",
    accepts: (it) => typeof it === "string" && it.length <= 256,
  },
  inline: option.boolean,
};

/** Returns a copy of a description. @throws `invalid_argument`, naming the field. */
export function checkedFile(file: unknown): FileDescription {
  validateStrictly("describeFile", file as FileDescription, rules);
  return { ...file as FileDescription };
}
