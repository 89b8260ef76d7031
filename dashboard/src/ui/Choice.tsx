// Controls for choosing. They are the browser's own elements, which work best on phones.

import type { LucideIcon } from "lucide-react";
import { type ComponentProps, useId } from "react";

/** Either values that are their own labels, or pairs of value and label. */
type Options = readonly (string | readonly [string, string])[];
type SelectProps = ComponentProps<"select"> & { label: string; options: Options };

/** A select without a visible label, for toolbars. */
export function Select({ label, options, ...props }: SelectProps) {
  return (
    <select aria-label={label} {...props}>
      {options.map((option) => {
        const [value, text] = typeof option === "string" ? [option, option] : option;
        return (
          <option key={value} value={value}>
            {text}
          </option>
        );
      })}
    </select>
  );
}

export function SelectField(props: SelectProps) {
  return (
    <label className="field">
      <span className="label">{props.label}</span>
      <Select {...props} />
    </label>
  );
}

/** A checkbox, or with `type="radio"` a radio button. */
export function Check({ label, hint, ...props }: ComponentProps<"input"> & { label: string; hint?: string }) {
  return (
    <label className="check">
      <input type="checkbox" {...props} />
      <span>
        {label} {hint && <span className="hint block">{hint}</span>}
      </span>
    </label>
  );
}

interface RadiosProps<Value> {
  label: string;
  look: "segments" | "tiles";
  options: readonly { value: Value; label: string; icon?: LucideIcon }[];
  value: Value;
  onChange: (value: Value) => void;
}

export function Radios<Value extends string>({ label, look, options, value, onChange }: RadiosProps<Value>) {
  const name = useId();
  return (
    <div className={`radios ${look}`} role="radiogroup" aria-label={label}>
      {options.map((option) => (
        <label key={option.value}>
          <input type="radio" name={name} checked={option.value === value} onChange={() => onChange(option.value)} />
          {option.icon && <option.icon />}
          {option.label}
        </label>
      ))}
    </div>
  );
}
