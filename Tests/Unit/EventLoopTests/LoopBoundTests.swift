import ApusEventLoop
import Testing

struct LoopBoundTests {
    enum Access: CaseIterable, Codable {
        case read, write, create, callBoundClosure, cancelTimer
    }

    private static func perform(_ access: Access, isOnOwnLoop: Bool) async throws {
        try await withLoop { loop in
            let bound = LoopBound(sending: 1, to: loop)
            let closure = try await loop.run { loop.bind {} }
            let timer = try await loop.run { loop.schedule(after: .seconds(3600)) {} }
            try await withLoop { otherLoop in
                try await (isOnOwnLoop ? loop : otherLoop).run {
                    switch access {
                    case .read: #expect(bound.value == 1)
                    case .write: bound.value = 2
                    case .create: _ = LoopBound(1, on: loop)
                    case .callBoundClosure: closure()
                    case .cancelTimer: timer.cancel()
                    }
                }
            }
            let value = await bound.run { $0 }
            #expect(value == (access == .write ? 2 : 1))
        }
    }

    @Test(arguments: Access.allCases) func accessSucceedsOnlyOnItsOwnLoop(access: Access) async throws {
        try await Self.perform(access, isOnOwnLoop: true)
        await #expect(processExitsWith: .failure) { [access = access as Access] in
            try await LoopBoundTests.perform(access, isOnOwnLoop: false)
        }
    }
}
