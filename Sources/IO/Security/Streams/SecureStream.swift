import ApusEventLoop
import ApusPrimitives
import Glibc

/// TLS over another `ByteStream`, or its plain bytes where the network's role allows that.
///
/// - connecting: dialled, and not there yet. Can transition to: greeting, plain, closed.
/// - undecided: accepted; its first byte decides. Can transition to: waiting, greeting, plain, turnedAway, closed.
/// - waiting: too many handshakes have begun. Can transition to: greeting, closed.
/// - greeting: the handshake. A dialler hears `connected` after it. Can transition to: open, closed.
/// - open, plain: bytes go both ways, and either direction may end before the other.
/// - turnedAway: it spoke plainly, and has its answer. What still comes is dropped.
/// - closed.
///
/// What is written before the handshake has ended waits for it. What comes while nobody wants to read waits, too, and goes first.
///
/// An end without TLS's `close_notify` is told as any other end. So a killed process looks as it does without TLS. All protocols
/// above say how long their messages are, so nobody can cut one short unnoticed.
///
/// `@unchecked`: only touched on the loop.
final class SecureStream: ByteStream, ByteStreamDelegate, @unchecked Sendable {
    private enum Phase { case connecting, undecided, waiting, greeting, open, plain, turnedAway, closed }

    /// Encrypted in one go, and ahead of what the system takes. A frame of 8 MB at once would hold up the loop for 10 ms.
    static let aheadBytes = 256 << 10
    private static let handshakeByte: UInt8 = 0x16

    private let remote: Address?
    private let isDialled: Bool
    private let network: SecureNetwork
    private var below: (any ByteStream)?
    private var delegate: (any ByteStreamDelegate)?
    private var session: TLSSession?
    private var phase: Phase
    private var timer: (any ScheduledAction)?

    private var isWanted = false
    /// Has come from below, and is not looked at.
    private var held: [UInt8] = []
    /// Nothing comes behind `held`.
    private var hasEnded = false
    private var isTaking = false
    private var isTakeDue = false

    /// Written, and not encrypted: the first of them from `sentBytes` on.
    private var unsent: [[UInt8]] = []
    private var sentBytes = 0
    private var unsentBytes = 0
    private var isSendDue = false
    private var isFinishing = false
    private var hasFinished = false

    init(remote: Address?, isDialled: Bool, network: SecureNetwork) {
        self.remote = remote
        self.isDialled = isDialled
        self.network = network
        phase = isDialled ? .connecting : .undecided
    }

    var isWaiting: Bool { phase == .waiting }

    var listed: SecureNetwork.OpenConnection? {
        let key = session?.sharedKey?.key?.id
        guard isDialled || key != nil || phase == .open || phase == .plain else { return nil }
        return SecureNetwork.OpenConnection(key: key, remote: remote, isDialled: isDialled)
    }

    // MARK: The beginning

    func dial(_ address: Address, on other: any StreamNetwork) {
        do throws(TLSFailure) {
            session = try network.role.dial(address)
            below = other.connect(to: address, delegate: self)
        } catch {
            failLater(problem(error))
        }
    }

    func accept(_ accepted: any ByteStream) {
        below = accepted
        accepted.setDelegate(self)
        accepted.read(true)
        guard let patience = network.role.patience else { return }
        timer = network.scheduler.schedule(after: patience) { [self] in fail(problem(ETIMEDOUT)) }
    }

    func connected() {
        guard phase == .connecting else { return }
        if session == nil { begin(.plain) } else { phase = .greeting }
        takeHeld()
    }

    /// Its handshake may begin.
    func admit() {
        guard phase == .waiting else { return }
        beginHandshake()
        takeHeld()
    }

    private func decide(by first: UInt8) {
        guard first != Self.handshakeByte else {
            phase = .waiting
            if network.role.admits(self) { beginHandshake() }
            return
        }
        switch network.role.acceptPlain(from: remote) {
        case .taken: begin(.plain)
        case .closed: fail(problem(TLSFailure("the client did not start a TLS handshake")))
        case .answered(let answer):
            // Closing at once would reset the connection if more comes, and the answer would be lost.
            phase = .turnedAway
            below?.write(answer)
            below?.finish()
        }
    }

    private func beginHandshake() {
        do throws(TLSFailure) {
            session = try network.role.accept()
            phase = .greeting
        } catch {
            fail(problem(error))
        }
    }

    private func greet(_ bytes: inout UnsafeRawBufferPointer, _ session: TLSSession) {
        do throws(TLSFailure) {
            let isComplete = try session.greet(&bytes)
            if isComplete { try session.sharedKey?.confirm(session) }
            flush()
            if isComplete { begin(.open) }
        } catch {
            // The alert tells the other side why.
            flush()
            network.role.handshakeFailed(session, with: remote, error)
            fail(problem(error))
        }
    }

    private func begin(_ next: Phase) {
        guard phase != .closed else { return }
        phase = next
        timer?.cancel()
        timer = nil
        let hadWaited = !unsent.isEmpty
        send()
        if isDialled, phase == next { delegate?.connected() }
        if hadWaited { tellIfDrained() }
    }

    // MARK: Reading

    func setDelegate(_ delegate: any ByteStreamDelegate) { self.delegate = delegate }

    func read(_ isWanted: Bool) {
        guard isWanted != self.isWanted else { return }
        self.isWanted = isWanted
        steerReading()
    }

    func received(_ bytes: UnsafeRawBufferPointer) {
        guard !held.isEmpty else { return take(bytes) }
        held += bytes
        takeHeld()
    }

    func remoteFinished() {
        switch phase {
        case .open, .plain:
            hasEnded = true
            takeHeld()
        case .connecting, .undecided, .waiting, .greeting, .turnedAway: failed(problem(ECONNRESET))
        case .closed: break
        }
    }

    private func takeHeld() { exchange(&held, with: []).withUnsafeBytes { take($0) } }

    /// Goes through as many phases as the bytes lead to, and holds what is left.
    private func take(_ bytes: UnsafeRawBufferPointer) {
        var rest = bytes
        isTaking = true
        if phase == .undecided, let first = rest.first { decide(by: first) }
        if phase == .greeting, let session { greet(&rest, session) }
        if phase == .open, let session { decrypt(&rest, session) }
        if phase == .plain, isWanted, !rest.isEmpty {
            delegate?.received(exchange(&rest, with: UnsafeRawBufferPointer(start: nil, count: 0)))
        }
        if hasEnded, rest.isEmpty, isWanted, phase != .closed {
            isWanted = false
            delegate?.remoteFinished()
        }
        isTaking = false
        guard phase != .closed, phase != .turnedAway else { return }
        if !rest.isEmpty { held = Array(rest) }
        steerReading()
    }

    private func decrypt(_ bytes: inout UnsafeRawBufferPointer, _ session: TLSSession) {
        while phase == .open, isWanted, !bytes.isEmpty {
            let (count, stop) = session.read(&bytes, into: network.plain)
            flush()
            if count > 0 { delegate?.received(UnsafeRawBufferPointer(rebasing: network.plain[..<count])) }
            switch stop {
            case .isFull: continue
            case .needsInput: return
            case .ended:
                hasEnded = true
                bytes = UnsafeRawBufferPointer(start: nil, count: 0)
            case .failed(let failure): return fail(problem(failure))
            }
        }
    }

    private func steerReading() {
        guard !isTaking else { return }
        switch phase {
        case .connecting, .turnedAway, .closed: break
        case .undecided, .greeting: below?.read(true)
        // Reading shows when it leaves, so that no handshake is spent on it.
        case .waiting: below?.read(held.count < TLSSession.recordBytes)
        case .open, .plain:
            let hasBacklog = !held.isEmpty || hasEnded
            below?.read(isWanted && !hasBacklog)
            guard isWanted, hasBacklog, !isTakeDue else { return }
            isTakeDue = true
            network.scheduler.execute { [self] in
                isTakeDue = false
                if isWanted { takeHeld() }
            }
        }
    }

    // MARK: Writing

    var queuedBytes: Int { unsentBytes + (below?.queuedBytes ?? 0) }

    func write(_ bytes: [UInt8]) {
        guard phase != .closed, !isFinishing, !bytes.isEmpty else { return }
        if phase == .plain { return below?.write(bytes) ?? () }
        unsent.append(bytes)
        unsentBytes += bytes.count
        if !isSendDue { send() }
    }

    func finish() {
        isFinishing = true
        if !isSendDue { send() }
    }

    func drained() {
        send()
        tellIfDrained()
    }

    func expectConfirmation(within limit: Duration) { below?.expectConfirmation(within: limit) }

    private func send() {
        guard phase == .open || phase == .plain, let below else { return }
        if let session {
            do throws(TLSFailure) {
                try encrypt(upTo: Self.aheadBytes - below.queuedBytes, session)
            } catch {
                return failLater(problem(error))
            }
        } else {
            for bytes in exchange(&unsent, with: []) { below.write(bytes) }
            unsentBytes = 0
        }
        let finishes = unsent.isEmpty && isFinishing && !hasFinished
        if finishes { session?.finish() }
        flush()
        if finishes {
            hasFinished = true
            below.finish()
        }
        // While something waits below, `drained` will come.
        guard !unsent.isEmpty, below.queuedBytes == 0, !isSendDue else { return }
        isSendDue = true
        network.scheduler.execute { [self] in
            isSendDue = false
            drained()
        }
    }

    private func encrypt(upTo limit: Int, _ session: TLSSession) throws(TLSFailure) {
        var room = limit
        while room > 0, let first = unsent.first {
            let count = min(room, first.count - sentBytes)
            try first[sentBytes..<sentBytes + count].withUnsafeBytes { part in
                Result { () throws(TLSFailure) in try session.write(part) }
            }.get()
            room -= count
            unsentBytes -= count
            sentBytes += count
            guard sentBytes == first.count else { continue }
            sentBytes = 0
            unsent.removeFirst()
        }
    }

    private func flush() {
        guard let bytes = session?.takeOutput(), !bytes.isEmpty else { return }
        below?.write(bytes)
    }

    private func tellIfDrained() {
        if phase == .open || phase == .plain, queuedBytes == 0 { delegate?.drained() }
    }

    // MARK: The end

    func failed(_ error: SystemError) {
        if phase == .greeting, let session, error.code == ECONNRESET || error.code == EPIPE {
            network.role.handshakeFailed(session, with: remote, nil)
        }
        fail(error)
    }

    func close() {
        delegate = nil
        shut()
    }

    private func fail(_ error: SystemError) {
        shut()
        exchange(&delegate, with: nil)?.failed(error)
    }

    /// For failures within a call of the owner.
    private func failLater(_ error: SystemError) {
        shut()
        network.scheduler.execute { [self] in fail(error) }
    }

    private func shut() {
        guard phase != .closed else { return }
        phase = .closed
        timer?.cancel()
        timer = nil
        below?.close()
        (below, session, held, unsent, unsentBytes) = (nil, nil, [], [], 0)
    }

    private func problem(_ failure: TLSFailure) -> SystemError { problem(EPROTO, failure.description) }

    private func problem(_ code: Int32, _ advice: String = "") -> SystemError {
        SystemError(operation: "use TLS with \(remote?.description ?? "a client")", code: code, advice: advice)
    }
}
