import ApusCChild
import Foundation
import Synchronization

/// Ends what programs have started when this process is killed. The kernel ends the programs themselves then, and not their children.
///
/// A shell reads the groups that there are from a pipe. When the pipe ends, nobody is left who would end them, and it does. It starts
/// with the first program. Who has left the group of his program (`setsid`) wants to stay.
final class ProgramGroups: Sendable {
    static let shared = ProgramGroups()

    private struct State {
        var groups: Set<pid_t> = []  // Bound: programs that run.
        var watchdog: pid_t = 0
        var pipe: Descriptor?
    }

    private let state = Mutex(State())

    /// Signals that a terminal or a supervisor sends to everybody are not for it: it ends with the pipe.
    private static let script = """
        trap '' HUP INT QUIT TERM
        all=' '
        while read -r sign group; do
            case $sign in
            +) all="$all$group " ;;
            -) all="${all%% "$group" *} ${all#* "$group" }" ;;
            esac
        done
        for group in $all; do kill -s KILL -- "-$group"; done
        """

    /// A program has started, and leads a group.
    func add(_ group: pid_t) {
        state.withLock { state in
            state.groups.insert(group)
            guard !Self.sendToWatchdog("+ \(group)\n", state.pipe) else { return }
            // Nobody listens: it is the first one, or somebody has ended the shell.
            if state.watchdog > 0 { _ = child_end(state.watchdog) }
            (state.watchdog, state.pipe) = Self.startWatchdog()
            // Dropped: without a shell programs run all the same, and only their own children may stay.
            _ = Self.sendToWatchdog(state.groups.map { "+ \($0)\n" }.joined(), state.pipe)
        }
    }

    /// Called while the program still has its id: nobody else can have its group's then.
    func remove(_ group: pid_t) {
        state.withLock { state in
            state.groups.remove(group)
            // Dropped: a shell that is gone ends nothing.
            _ = Self.sendToWatchdog("- \(group)\n", state.pipe)
        }
    }

    private static func sendToWatchdog(_ text: String, _ pipe: Descriptor?) -> Bool {
        guard let pipe else { return false }
        return Array(text.utf8).withUnsafeBytes { write(pipe.number, $0.baseAddress, $0.count) } == text.utf8.count
    }

    private static func startWatchdog() -> (pid_t, Descriptor?) {
        var ends: [Int32] = [-1, -1]
        let devNull = open("/dev/null", O_RDWR | O_CLOEXEC)
        defer { if devNull >= 0 { close(devNull) } }
        guard devNull >= 0, child_pipe(&ends) == 0 else { return (0, nil) }
        defer { close(ends[0]) }
        // Dropped: as where it is called.
        let pipe = try? Descriptor(ends[1], "create", "a pipe")
        // A shell that somebody has stopped holds up no program.
        _ = fcntl(ends[1], F_SETFL, O_NONBLOCK)
        let words: [String] = ["sh", "-c", script]
        var arguments = words.map { strdup($0) } + [nil]
        defer { for argument in arguments { free(argument) } }
        var environment: [UnsafeMutablePointer<CChar>?] = [nil]
        let child = child_start("/bin/sh", &arguments, &environment, "/", [ends[0], devNull, devNull, devNull], true)
        return child > 0 ? (child, pipe) : (0, nil)
    }
}
