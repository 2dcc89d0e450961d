import ApusMutator
import ApusPrimitives
import ApusTaskLedger
import Testing

/// What is read from the texts that workers give as errors.
@Suite struct ErrorCauseTests {
    private func read(_ message: String, type: String = "PaymentError") -> ErrorCause {
        ErrorCause(of: TaskFailure(type: type, message: message, isRetryable: true))
    }

    private static let own = "card expired\n  at shop/pay.py:88 in charge, shop 42\n\n" + traceback

    /// As the first release of the library for Python writes it, with its own frame.
    private static let traceback = """
        Traceback (most recent call last):
          File "/srv/app/apus.py", line 512, in _run
            result = handler(payload)
                     ^^^^^^^^^^^^^^^^
          File "/srv/app/shop/tasks.py", line 12, in pay
            charge(order)
          File "/srv/app/shop/pay.py", line 88, in charge
            bank.call(card)
          File "/srv/venv/lib/python3.11/site-packages/bank/api.py", line 301, in call
            raise PaymentError(reason)
        bank.errors.PaymentError: card expired

        """

    private static let stack = """
        TypeError: Cannot read properties of undefined (reading 'card')
            at call (/app/node_modules/bank/index.js:4:9)
            at charge (file:///app/shop/pay.mjs:88:11)
            at process.processTicksAndRejections (node:internal/process/task_queues:95:5)
        """

    private static let group = """
          + Exception Group Traceback (most recent call last):
          |   File "/srv/app/shop/tasks.py", line 20, in pay_all
          |     async with asyncio.TaskGroup() as group:
          | ExceptionGroup: unhandled errors in a TaskGroup (1 sub-exception)
          +-+---------------- 1 ----------------
            | Traceback (most recent call last):
            |   File "/srv/app/shop/pay.py", line 88, in charge
            |     raise PaymentError("card expired")
            | PaymentError: card expired
            +------------------------------------

        """

    // MARK: The libraries' own form

    @Test(arguments: ["\n", "\r\n"]) func theOwnFormHasAllParts(newline: String) {
        let cause = read(Self.own.replacing("\n", with: newline))
        #expect(cause.cause == "card expired" && cause.version == "shop 42" && cause.trace == Self.traceback)
        #expect(cause.location?.text == "shop/pay.py:88 in charge")
    }

    @Test func theOwnFormNeedsNeitherTextNorVersionNorTrace() {
        for text in ["\n  at tasks.py:5 in <lambda>\n\n", "  at tasks.py:5 in <lambda>"] {
            let cause = read(text)
            #expect(cause.cause == "" && cause.version == nil && cause.trace == nil)
            #expect(cause.location?.text == "tasks.py:5 in <lambda>")
        }
    }

    @Test func theFirstOfAChainStaysInTheCauseAndAVersionMayHaveCommas() {
        let cause = read("card expired [KeyError: 'until']\n  at pay.py:1 in f, shop 42, built in May")
        #expect(cause.cause == "card expired [KeyError: 'until']" && cause.version == "shop 42, built in May")
    }

    @Test(arguments: ["  at noon in Bern", "  at a.py:x in f", "  at a.py:4294967296 in f", "  at a.py:1 in "])
    func whatOnlyLooksLikeAPlaceIsNone(line: String) {
        let cause = read("too late\n" + line)
        #expect(cause.cause == "too late" && cause.location == nil && cause.trace == line)
    }

    @Test func aFolderMayHaveAnyName() {
        #expect(read("no\n  at sign in form/pay.py:88 in charge").location?.file == "sign in form/pay.py")
    }

    // MARK: Tracebacks

    @Test func aTracebackEndsWithItsCauseAndItsPlaceIsInNoPackage() {
        let cause = read(Self.traceback)
        #expect(cause.cause == "card expired" && cause.version == nil && cause.trace == Self.traceback)
        #expect(cause.location?.text == "shop/pay.py:88 in charge")
        #expect(cause.group(of: "pay") == read(Self.own).group(of: "pay"), "a newer library makes no new group")
        let installed = read(Self.traceback.replacing("/srv/app/", with: "/srv/venv/site-packages/"))
        #expect(installed.location?.text == "bank/api.py:301 in call")
    }

    /// Nodes of the first release keep the end of a text, which may begin anywhere.
    @Test func aTracebackMayHaveLostItsBeginning() throws {
        let kept = try #require(Self.traceback.firstRange(of: "\n  File \"/srv/app/shop/pay.py\"")).lowerBound
        for limit in Self.traceback[kept...].utf8.count + 4..<Self.traceback.utf8.count {
            let cause = read(Self.traceback.truncatedSuffix(maxBytes: limit))
            #expect(cause.cause == "card expired" && cause.location?.line == 88, "\(limit)")
        }
    }

    @Test func ofAChainTheLastExceptionIsTheCause() {
        let first = """
            Traceback (most recent call last):
              File "/srv/app/shop/cards.py", line 3, in find
            KeyError: 'until'

            The above exception was the direct cause of the following exception:


            """
        let cause = read(first + Self.traceback)
        #expect(cause.cause == "card expired" && cause.location?.function == "charge")
    }

    @Test func anExceptionMayHaveNoTextOrSeveralLines() {
        #expect(read(Self.traceback.replacing(": card expired", with: "")).cause == "")
        #expect(read(Self.traceback + "  since May\nask the customer\n").cause == "card expired")
    }

    @Test func aGroupOfExceptionsTellsOfAMember() {
        let cause = read(Self.group, type: "ExceptionGroup")
        #expect(cause.trace?.contains("unhandled errors") == true)
        #expect(cause.cause == "PaymentError: card expired" && cause.location?.line == 88)
    }

    @Test func aSyntaxErrorIsWhereTheTextWasCompiled() {
        let text = """
            Traceback (most recent call last):
              File "/srv/app/shop/rules.py", line 7, in check
                eval(rule)
              File "<string>", line 1
                1 +
                   ^
            SyntaxError: invalid syntax
            """
        #expect(read(text, type: "SyntaxError").cause == "invalid syntax")
        #expect(read(text, type: "SyntaxError").location?.text == "shop/rules.py:7 in check")
    }

    // MARK: Other forms

    @Test func aStackOfJavaScriptBeginsWithItsCause() {
        let cause = read(Self.stack, type: "TypeError")
        #expect(cause.cause == "Cannot read properties of undefined (reading 'card')")
        #expect(cause.location?.text == "shop/pay.mjs:88 in charge" && cause.trace?.hasPrefix("    at call") == true)
        #expect(
            read("Error\n    at /app/index.js:3:1", type: "Error").location?.text == "app/index.js:3 in <anonymous>")
    }

    @Test(
        arguments: [
            ("", "", nil), ("\n\n", "", nil), ("no way", "no way", nil), ("\nno way\n\nat all", "no way", "at all"),
            ("PaymentError: no", "no", nil), ("PaymentError was it", "PaymentError was it", nil),
            ("OtherPaymentError: no", "OtherPaymentError: no", nil),
        ] as [(String, String, String?)])
    func ofAnyOtherTextTheFirstLineIsTheCause(text: String, cause: String, trace: String?) {
        #expect(read(text).cause == cause && read(text).trace == trace && read(text).location == nil)
    }

    @Test func partsHaveTheirBounds() {
        for extra in 0...1 {
            let line = String(repeating: "c", count: Limits.causeBytes + extra)
            let part = String(repeating: "p", count: Limits.errorLocationBytes + extra)
            let cause = read("\(line)\n  at \(part):1 in \(part), \(part)")
            #expect(cause.cause.utf8.count == Limits.causeBytes && (cause.cause == line) == (extra == 0))
            for kept in [cause.location?.file, cause.location?.function, cause.version] {
                #expect(kept?.utf8.count == Limits.errorLocationBytes && (kept == part) == (extra == 0))
            }
        }
    }

    // MARK: Groups

    @Test func oneMistakeIsOneGroupThroughDeploys() {
        func group(_ text: String, _ type: String = "E", of taskType: String = "pay") -> ErrorGroupID {
            read(text, type: type).group(of: taskType)
        }
        let text = "no order 17\n  at shop/pay.py:88 in charge, shop 42"
        #expect(group(text) == group("no order 4711\n  at /other/shop/pay.py:91 in charge, shop 43"))
        let others = [
            group(text), group(text, "F"), group(text, of: "refund"), group("no card\n  at shop/pay.py:88 in charge"),
            group("no order 17\n  at shop/pay.py:88 in refund"), group("no order 17\n  at bank/pay.py:88 in charge"),
            group("\n  at shop/pay.py:88 in charge"), group("\n  at shop/pay.py:88 in refund"),
        ]
        #expect(Set(others).count == others.count)
        #expect(others.allSatisfy { ErrorGroupID($0.description) == $0 })
        #expect(ErrorGroupID(rawValue: 10).description == "0000000a")
        for wrong in ["", "0000000", "000000000", "+000000a", "0000000g"] { #expect(ErrorGroupID(wrong) == nil) }
    }

    @Test func fuzzedTextsGiveOneLineWithinTheBounds() async {
        var mutator = Mutator(
            texts: [Self.own, Self.traceback, Self.stack, Self.group, "PaymentError: no"],
            words: ["\n", "  at ", "    at ", " in ", ", ", ":", "  File \"", "\", line ", ", in ", " (", "... "])
        let placed = await mutator.runTexts(2000) { text in
            let cause = read(text)
            #expect(cause.cause.utf8.count <= Limits.causeBytes && !cause.cause.utf8.contains(10), "\(text)")
            for part in [cause.location?.file, cause.location?.function, cause.version].compactMap(\.self) {
                #expect(part.utf8.count <= Limits.errorLocationBytes && !part.utf8.contains(10), "\(text)")
            }
            #expect(ErrorGroupID(cause.group(of: "pay").description) != nil)
            return cause.location != nil
        }
        #expect(placed > 0 && placed < Mutator.rounds(2000))
    }
}
