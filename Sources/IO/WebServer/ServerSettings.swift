import ApusPrimitives

/// What the server allows a connection.
///
/// A transfer (of a request's body, of a response) may take `transferGrace` plus its bytes at `minimumRate`: a fixed
/// deadline would cut off large bodies, a pure rate would cut off those that stall for a moment.
public struct ServerSettings: Sendable {
    /// Connections at a time; one more is answered 503 and closed, unless another gives way: see `Admission`.
    public var connections = 4096
    /// A connection that is idle for so long gives way to a new one. Before that, its request may just be on its way.
    public var minIdleBeforeEviction: Duration = .milliseconds(250)
    /// How often at most a full server looks for connections that could give way.
    var evictionScanInterval: Duration = .milliseconds(250)
    /// How long a connection may stay open with nothing to do.
    public var idleTimeout: Duration = .seconds(75)
    /// From the first byte of a request to the end of its header.
    public var headTimeout: Duration = .seconds(10)
    public var transferGrace: Duration = .seconds(30)
    /// Bytes a second.
    public var minimumRate = 16 << 10
    /// After so long without a byte an answer that is still made begins, if its route knows how, or goes on with a space: many
    /// proxies give up a server that is silent for 50 or 60 s, some after 30.
    public var keepAliveInterval: Duration = .seconds(15)
    /// How long the end of the client's side is waited for after the last answer. What it still sends is read and dropped:
    /// closed at once, the system would reset the connection, and the client would never see the answer.
    public var linger: Duration = .seconds(1)
    /// The same for a client that has not sent all of its request: it reads the answer after that. A pause of so long ends it.
    public var bodyLinger: Duration = .seconds(5)
    /// How long it may go on sending.
    public var maxBodyLinger: Duration = .seconds(300)
    /// So many at a time, since they are not counted as connections; others get `linger`.
    public var maxBodyLingerConnections = 100
    /// How long a large answer waits for room: see `ServerLimits.answersBytes`.
    public var responseBudgetTimeout: Duration = .seconds(30)
    /// While there is too little, a client is given up that has taken nothing of its answer for so long.
    public var stallTimeout: Duration = .seconds(15)
    public var limits = ServerLimits()

    public init() {}
}

public struct ServerLimits: Sendable {
    /// Names and values of all header fields of one request.
    public var headerBytes = 16 << 10
    public var headerFields = 100
    public var targetBytes = 8 << 10
    public var bodyBytes = 16 << 20
    /// What has come of bodies that are being read, all together, but for the small ones: clients with large ones cannot keep the others out.
    public var totalBodyBytes = 256 << 20
    /// Smaller ones, and smaller answers, are not counted.
    public var smallBodyBytes = 64 << 10
    /// Answers that clients have not read, all together: further large ones wait.
    public var responseBudgetBytes = 64 << 20
    /// Beyond this, answers to questions that could not wait are replaced by an error.
    public var maxBufferedResponseBytes = 256 << 20
    /// What is read ahead while a request is answered.
    public var readAheadBytes = 64 << 10

    public init() {}
}
