// The parts of the vendored scripts that the dashboard uses.

declare const htmx: { trigger(element: Element, name: string): void };
declare const Idiomorph: { defaults: { ignoreActiveValue: boolean; callbacks: object } };

declare module "*/uqr.mjs" {
  export function encode(text: string, options: { ecc: "M"; border: number }): { size: number; data: boolean[][] };
}
