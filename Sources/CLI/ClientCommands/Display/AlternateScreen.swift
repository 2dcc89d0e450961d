import Glibc
import Synchronization

/// The terminal's alternate screen, with unbuffered key input and a hidden cursor.
///
/// The normal screen is restored by `close()`, and also when a signal terminates or suspends the process.
enum AlternateScreen {
    private static let enterSequence: StaticString = "\u{1B}[?1049h\u{1B}[?25l\u{1B}[?7l\u{1B}[H\u{1B}[2J"
    private static let exitSequence: StaticString = "\u{1B}[?7h\u{1B}[?25h\u{1B}[?1049l"

    /// The terminal's original settings, or nil if standard input is not a terminal. `open` reads this constant first, so
    /// no signal handler initializes it.
    private static let savedSettings: termios? = {
        var settings = termios()
        return tcgetattr(STDIN_FILENO, &settings) == 0 ? settings : nil
    }()
    private static let isOpen = Atomic(false)
    private static let isTerminalInUse = Atomic(false)

    private static let fatalSignals = [
        SIGINT, SIGTERM, SIGHUP, SIGQUIT, SIGABRT, SIGSEGV, SIGBUS, SIGILL, SIGFPE, SIGTRAP,
    ]

    static func open() throws {
        guard savedSettings != nil else {
            throw CommandFailure("standard input is not a terminal; use --once to print a single table")
        }
        // The lazy initialization of a static variable is not async-signal-safe.
        withExclusiveTerminal { isOpen.store(false, ordering: .relaxed) }
        for number in fatalSignals {
            signal(number) { number in
                AlternateScreen.close()
                // The re-raised signal is delivered when this handler returns, and triggers the default action.
                signal(number, SIG_DFL)
                raise(number)
            }
        }
        // On Ctrl-Z, restore the normal screen while the process is suspended.
        signal(SIGTSTP) { _ in
            AlternateScreen.close()
            raise(SIGSTOP)
            AlternateScreen.switchToRawModeAndAlternateScreen()
            raise(SIGWINCH)
        }
        switchToRawModeAndAlternateScreen()
    }

    private static func switchToRawModeAndAlternateScreen() {
        withExclusiveTerminal {
            guard var raw = savedSettings else { return }
            raw.c_lflag &= ~tcflag_t(ICANON | ECHO)
            tcsetattr(STDIN_FILENO, TCSANOW, &raw)
            writeEscapeSequence(enterSequence)
            isOpen.store(true, ordering: .relaxed)
        }
    }

    /// Restores the normal screen. Makes only async-signal-safe calls, so signal handlers may call it.
    static func close() {
        withExclusiveTerminal {
            guard isOpen.exchange(false, ordering: .relaxed), var settings = savedSettings else { return }
            writeEscapeSequence(exitSequence)
            tcsetattr(STDIN_FILENO, TCSANOW, &settings)
        }
    }

    private static func writeEscapeSequence(_ text: StaticString) {
        _ = write(STDOUT_FILENO, text.utf8Start, text.utf8CodeUnitCount)
    }

    /// Overwrites the previous frame line by line, in a single write. Does nothing once the normal screen is restored,
    /// which a signal handler can do on another thread at any time.
    static func drawFrame(_ lines: [String]) {
        let frame = "\u{1B}[H" + lines.map { renderForTerminal($0) + "\u{1B}[K" }.joined(separator: "\r\n")
        withExclusiveTerminal { if isOpen.load(ordering: .relaxed) { writeUnescapedOutput(frame) } }
    }

    /// A lock that signal handlers can take. Its holder blocks signals, so no handler waits for the thread it interrupted.
    private static func withExclusiveTerminal(_ body: () -> Void) {
        var (blocked, previous) = (sigset_t(), sigset_t())
        sigfillset(&blocked)
        // A background process must still be stopped when it changes the terminal's settings.
        sigdelset(&blocked, SIGTTOU)
        pthread_sigmask(SIG_BLOCK, &blocked, &previous)
        while isTerminalInUse.exchange(true, ordering: .acquiring) { poll(nil, 0, 1) }
        body()
        isTerminalInUse.store(false, ordering: .releasing)
        pthread_sigmask(SIG_SETMASK, &previous, nil)
    }
}
