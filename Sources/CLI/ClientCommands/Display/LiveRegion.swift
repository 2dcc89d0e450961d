/// A block of lines at the bottom of the normal screen that is redrawn in place.
///
/// To avoid flicker, old lines are overwritten, and the screen is cleared only when the window width changes. Lines
/// that scroll off remain in the terminal's scrollback.
struct LiveRegion {
    /// The number of lines currently on screen.
    private var height = 0
    /// The window width at the last update.
    private var columns = 0

    /// Returns the text and escape sequences that replace the old lines in a single write.
    ///
    /// - Parameter permanentLinesAbove: Lines to print above the region, which later updates do not overwrite.
    mutating func renderUpdate(_ lines: [String], permanentLinesAbove: [String] = [], columns: Int, rows: Int) -> String
    {
        var text = height == 0 ? "" : "\r\u{1B}[\(min(height, max(1, rows - 1)))A"
        // Clear the whole screen if the width has changed. Terminals differ in how they reflow lines after a resize, so
        // the position of the old lines is unknown.
        if height > 0, columns != self.columns { text = "\u{1B}[H\u{1B}[2J" }
        self.columns = columns
        // The bottom row is reserved for the cursor. The rightmost column stays empty, because on a full line the
        // erase-to-end-of-line sequence may delete the last character.
        let shown = lines.prefix(max(1, rows - 1))
        for line in permanentLinesAbove + shown {
            text +=
                renderForTerminal(ScreenText.truncated(escapeControlCharacters(line), to: columns - 1)) + "\u{1B}[K\n"
        }
        height = shown.count
        return text + "\u{1B}[J"
    }
}
