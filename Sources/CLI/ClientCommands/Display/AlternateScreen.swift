import Glibc

/// The second screen of a terminal, which gives each key at once and shows no cursor. The first comes back as it was when this is
/// closed, and also when a signal ends or stops the process.
enum AlternateScreen {
    private static let enterSequence: StaticString = "\u{1B}[?1049h\u{1B}[?25l\u{1B}[?7l\u{1B}[H\u{1B}[2J"
    private static let exitSequence: StaticString = "\u{1B}[?7h\u{1B}[?25h\u{1B}[?1049l"

    // Set before any handler of a signal can read them, which may take no lock.
    nonisolated(unsafe) private static var savedSettings = termios()
    nonisolated(unsafe) private static var isOpen = false

    private static let fatalSignals = [
        SIGINT, SIGTERM, SIGHUP, SIGQUIT, SIGABRT, SIGSEGV, SIGBUS, SIGILL, SIGFPE, SIGTRAP,
    ]

    static func open() throws {
        guard tcgetattr(STDIN_FILENO, &savedSettings) == 0 else {
            throw CommandFailure("standard input is not a terminal; use --once to print a single table")
        }
        for number in fatalSignals {
            signal(number) { number in
                AlternateScreen.close()
                // It comes again when this handler returns, and ends the process as it would have.
                signal(number, SIG_DFL)
                raise(number)
            }
        }
        // Ctrl-Z.
        signal(SIGTSTP) { _ in
            AlternateScreen.close()
            raise(SIGSTOP)
            AlternateScreen.enter()
            raise(SIGWINCH)
        }
        enter()
    }

    private static func enter() {
        var raw = savedSettings
        raw.c_lflag &= ~tcflag_t(ICANON | ECHO)
        tcsetattr(STDIN_FILENO, TCSANOW, &raw)
        writeSequence(enterSequence)
        isOpen = true
    }

    /// Also from the handler of a signal: it only calls what may be called there.
    static func close() {
        guard isOpen else { return }
        isOpen = false
        writeSequence(exitSequence)
        tcsetattr(STDIN_FILENO, TCSANOW, &savedSettings)
    }

    private static func writeSequence(_ text: StaticString) {
        _ = write(STDOUT_FILENO, text.utf8Start, text.utf8CodeUnitCount)
    }

    /// A frame: over the one before, line by line, in one piece.
    static func drawFrame(_ lines: [String]) {
        writeToOutput("\u{1B}[H" + lines.map { renderForTerminal($0) + "\u{1B}[K" }.joined(separator: "\r\n"))
    }
}
