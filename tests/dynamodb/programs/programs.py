"""PynamoDB, Flask-Session and requests-cache. main.py describes the environment."""

import datetime
import os

import boto3
import flask
import flask_session
import requests_cache
from nodes import wait_until
from pynamodb import attributes, exceptions, indexes, models

ENDPOINT = os.environ["ENDPOINT"]


class ByAuthor(indexes.GlobalSecondaryIndex):
    class Meta:
        projection = indexes.AllProjection()

    author = attributes.UnicodeAttribute(hash_key=True)
    views = attributes.NumberAttribute(range_key=True)


class Post(models.Model):
    class Meta:
        table_name = "posts"
        host = ENDPOINT
        billing_mode = "PAY_PER_REQUEST"

    forum = attributes.UnicodeAttribute(hash_key=True)
    number = attributes.NumberAttribute(range_key=True)
    author = attributes.UnicodeAttribute(default="ada")
    views = attributes.NumberAttribute(default=0)
    tags = attributes.UnicodeSetAttribute(null=True)
    ends = attributes.TTLAttribute(null=True)
    version = attributes.VersionAttribute()
    by_author = ByAuthor()


def posts() -> None:
    Post.create_table(wait=True)
    with Post.batch_write() as batch:
        for number in range(30):
            batch.save(Post("rust", number, views=100 - number))
    assert [post.number for post in Post.query("rust", Post.number.between(8, 11), page_size=3)] == [8, 9, 10, 11]
    assert [post.number for post in Post.by_author.query("ada", limit=2)] == [29, 28]
    assert {post.views for post in Post.batch_get([("rust", 1), ("rust", 2), ("go", 1)])} == {99, 98}

    post, stale = Post.get("rust", 0), Post.get("rust", 0)
    post.update([Post.views.add(1), Post.tags.add({"new"})])
    assert (post.views, post.tags) == (101, {"new"})
    try:
        stale.save()
        raise AssertionError("an old version has replaced a newer one")
    except exceptions.PutError as error:
        assert error.cause_response_code == "ConditionalCheckFailedException"

    post.update([Post.ends.set(datetime.timedelta(seconds=-1))])
    wait_until(lambda: Post.count("rust") == 29)
    Post.delete_table()
    assert not Post.exists()


def sessions() -> None:
    dynamodb = boto3.resource("dynamodb", endpoint_url=ENDPOINT)
    app = flask.Flask(__name__)
    app.config.update(SESSION_TYPE="dynamodb", SESSION_DYNAMODB=dynamodb, SESSION_DYNAMODB_TABLE="sessions")
    flask_session.Session(app)

    @app.get("/")
    def visit() -> str:
        flask.session["visits"] = flask.session.get("visits", 0) + 1
        return str(flask.session["visits"])

    @app.get("/logout")
    def logout() -> str:
        flask.session.clear()
        return ""

    browser = app.test_client()
    assert [browser.get("/").text for _ in range(3)] == ["1", "2", "3"]
    assert dynamodb.Table("sessions").scan()["Count"] == 1
    browser.get("/logout")
    assert dynamodb.Table("sessions").scan()["Count"] == 0


def cached_requests() -> None:
    """Caches the health checks of two nodes."""
    backend = requests_cache.DynamoDbCache(endpoint_url=ENDPOINT)
    session = requests_cache.CachedSession(backend=backend, expire_after=3600)
    urls = [ENDPOINT, os.environ["OTHER_ENDPOINT"]]
    assert [session.get(url).from_cache for url in urls * 2] == [False, False, True, True]
    # The length is the table's ItemCount, which boto3 reads once for each object.
    wait_until(lambda: len(requests_cache.DynamoDbCache(endpoint_url=ENDPOINT).responses) == 2)
    backend.delete(urls=urls[:1])
    assert [backend.contains(url=url) for url in urls] == [False, True]
    backend.clear()
    assert not session.get(urls[1]).from_cache


if __name__ == "__main__":
    posts()
    sessions()
    cached_requests()
