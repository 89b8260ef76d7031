// Builds the `flynn` commands that the dashboard shows. People paste them into a shell, so each word is quoted.

/** `false` leaves a word out. */
type Word = string | number | false | string[];

function quote(word: string): string {
  return /^[\w@%+:,./-][\w@%+=:,./-]*$/.test(word) ? word : `'${word.replaceAll("'", "'\\''")}'`;
}

export function shellLine(...words: Word[]): string {
  return words
    .flat()
    .filter((word) => word !== false)
    .map((word) => quote(String(word)))
    .join(" ");
}

export function flynn(...words: Word[]): string {
  return shellLine("flynn", ...words);
}

export function flynnApp(app: { name: string }, ...words: Word[]): string {
  return flynn("-a", app.name, ...words);
}

/** Returns an option with its value, or nothing if the value is empty. */
export function option(name: string, value: string | undefined): string[] {
  return value ? [name, value] : [];
}
