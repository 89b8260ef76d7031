import { renderSVG } from "uqr";

/** Stays black on white in the dark theme, because some scanners cannot read inverted codes. */
export function QrCode({ label, text }: { label: string; text: string }) {
  const svg = renderSVG(text, { border: 4 });
  return <img className="qr-code" alt={label} src={`data:image/svg+xml,${encodeURIComponent(svg)}`} />;
}
