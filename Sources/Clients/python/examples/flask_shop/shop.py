"""A shop on Flask and Flask-SQLAlchemy. Placing an order submits the task that invoices it, in the same transaction.

pip install flask flask-sqlalchemy gunicorn 'psycopg[binary]'
export DATABASE_URL=postgresql+psycopg://shop@localhost/shop APUS_URL=http://127.0.0.1:8000
flask --app shop create-tables
gunicorn shop:app --bind 127.0.0.1:5000 --workers 2
python -m apus worker shop
python -m apus relay "$DATABASE_URL"
"""

import dataclasses
import os
from decimal import Decimal

import apus.flask
from flask import Flask, abort, request
from flask_sqlalchemy import SQLAlchemy
from sqlalchemy import Numeric
from sqlalchemy.exc import IntegrityError
from sqlalchemy.orm import DeclarativeBase, Mapped, mapped_column


class Base(DeclarativeBase):
    pass


app = Flask(__name__)
app.config["SQLALCHEMY_DATABASE_URI"] = os.environ["DATABASE_URL"]
# pool_pre_ping replaces the connections that a database restart has closed.
app.config["SQLALCHEMY_ENGINE_OPTIONS"] = {"pool_pre_ping": True}
db = SQLAlchemy(app, model_class=Base)
apus.flask.init_app(app)


class Order(Base):
    __tablename__ = "orders"

    id: Mapped[int] = mapped_column(primary_key=True)
    reference: Mapped[str] = mapped_column(unique=True)
    status: Mapped[str] = mapped_column(default="placed")
    total: Mapped[Decimal | None] = mapped_column(Numeric(12, 2))

    def state(self) -> dict[str, object]:
        return {"id": self.id, "status": self.status, "total": self.total}


@dataclasses.dataclass
class Item:
    price: Decimal
    quantity: int

    def __post_init__(self) -> None:
        if self.price <= 0 or self.quantity <= 0:
            raise ValueError("price and quantity must be positive")


@apus.task(timeout=30, max_retries=10)
def invoice(order_id: int, items: list[Item]) -> None:
    # A task can run more than once, so it sets the total instead of adding to it.
    order = db.session.get_one(Order, order_id)
    order.total = sum((item.price * item.quantity for item in items), Decimal(0))
    order.status = "invoiced"
    db.session.commit()


@app.post("/orders")
def place_order() -> tuple[dict[str, object], int]:
    body = request.get_json()
    try:
        order = Order(reference=str(body["reference"]))
        items = [Item(Decimal(str(item["price"])), int(item["quantity"])) for item in body["items"]]
    except (ArithmeticError, KeyError, TypeError, ValueError):
        abort(422, "an order needs a reference, and items with a positive price and quantity")
    db.session.add(order)
    try:
        db.session.flush()
    except IntegrityError:
        abort(409, "an order with this reference exists")
    invoice.submit_in(db.session, order.id, items)
    if sum(item.quantity for item in items) > 100:
        # Leaving without a commit discards both the order and its task.
        abort(409, "not enough stock")
    db.session.commit()
    return order.state(), 201


@app.get("/orders/<int:order_id>")
def show_order(order_id: int) -> dict[str, object]:
    return db.get_or_404(Order, order_id).state()


@app.cli.command("create-tables")
def create_tables() -> None:
    db.create_all()
    apus.create_outbox(db.session)
    db.session.commit()
