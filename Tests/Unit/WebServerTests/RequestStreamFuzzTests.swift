import ApusMutator
import HTTPTypes
import Testing

@testable import ApusWebServer

@Suite struct RequestStreamFuzzTests {
    private static let streams = [
        "POST /a?b HTTP/1.1\r\nHost: x:80\r\nTransfer-Encoding: chunked\r\n\r\n5;e=1\r\nhello\r\n0\r\nT: t\r\n\r\n",
        "PUT http://[::1]:8000/ HTTP/1.1\r\nContent-Length: 3\r\n\r\nabc\r\nGET / HTTP/1.0\r\nConnection: keep-alive\r\n\r\n",
    ]
    private static let words = [
        "\r", "\n", "\r\n\r\n", " ", "\t", ":", ";", ",", "Host: y\r\n", "Content-Length: 4\r\n",
        "Transfer-Encoding: chunked\r\n", "0\r\n\r\n", "ffffffff",
    ]

    private struct Outcome: Equatable {
        var heads: [RequestHead]
        var bodies: [[UInt8]]
        var isRejected: Bool
    }

    private static func parse(_ pieces: [[UInt8]]) -> Outcome {
        var reader = RequestReader()
        let isRejected = (try? pieces.forEach { try reader.feed($0) }) == nil
        return Outcome(heads: reader.requests.map(\.0), bodies: reader.requests.map(\.1), isRejected: isRejected)
    }

    @Test func fuzzedParsingIsIndependentOfChunking() async {
        var mutator = Mutator(texts: Self.streams, words: Self.words)
        var chunker = mutator
        let accepted = await mutator.run(1500) { bytes in
            let whole = Self.parse([bytes])
            let text = String(decoding: bytes, as: UTF8.self)
            #expect(Self.parse(chunker.randomChunks(of: bytes)) == whole, "\(text.debugDescription)")
            return !whole.isRejected && !whole.heads.isEmpty
        }
        #expect((100..<Mutator.rounds(1500)).contains(accepted))
    }

    @Test func requestsInsideBodyAreNotParsed() {
        var mutator = Mutator(texts: Self.streams, words: Self.words)
        for round in 0..<Mutator.rounds(600) {
            let body = mutator.next()
            var stream = Array("POST / HTTP/1.1\r\n".utf8)
            if round % 2 == 0 {
                stream += Array("Content-Length: \(body.count)\r\n\r\n".utf8) + body
            } else {
                stream += "Transfer-Encoding: chunked\r\n\r\n".utf8
                for chunk in mutator.randomChunks(of: body) + [[]] {
                    stream += Array("\(String(chunk.count, radix: 16))\r\n".utf8) + chunk + [13, 10]
                }
            }
            let outcome = Self.parse(mutator.randomChunks(of: stream))
            #expect(outcome.bodies == [body] && !outcome.isRejected, "round \(round)")
        }
    }
}
